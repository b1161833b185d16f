//! The page's files, which are part of the program.

use super::response::{self, HttpResponse};

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";
const SVG: &str = "image/svg+xml";

macro_rules! files {
    ($($path:literal $kind:ident $name:literal),+ $(,)?) => {
        &[$(($path, $kind, include_bytes!(concat!("page/", $name)))),+]
    };
}

/// Paths of the page's files, with their media types and contents.
const FILES: &[(&str, &str, &[u8])] = files![
    "/" HTML "index.html",
    "/icon.svg" SVG "icon.svg",
    "/style.css" CSS "style.css",
    "/views.css" CSS "views.css",
    "/audit.js" SCRIPT "audit.js",
    "/chart.js" SCRIPT "chart.js",
    "/dialog.js" SCRIPT "dialog.js",
    "/dom.js" SCRIPT "dom.js",
    "/drill.js" SCRIPT "drill.js",
    "/events.js" SCRIPT "events.js",
    "/files.js" SCRIPT "files.js",
    "/format.js" SCRIPT "format.js",
    "/history.js" SCRIPT "history.js",
    "/hosts.js" SCRIPT "hosts.js",
    "/link.js" SCRIPT "link.js",
    "/logs.js" SCRIPT "logs.js",
    "/main.js" SCRIPT "main.js",
    "/map.js" SCRIPT "map.js",
    "/networks.js" SCRIPT "networks.js",
    "/offers.js" SCRIPT "offers.js",
    "/outage.js" SCRIPT "outage.js",
    "/overview.js" SCRIPT "overview.js",
    "/plot.js" SCRIPT "plot.js",
    "/query.js" SCRIPT "query.js",
    "/rows.js" SCRIPT "rows.js",
    "/search.js" SCRIPT "search.js",
    "/service.js" SCRIPT "service.js",
    "/services.js" SCRIPT "services.js",
    "/settings.js" SCRIPT "settings.js",
    "/shell.js" SCRIPT "shell.js",
    "/stacks.js" SCRIPT "stacks.js",
    "/start.js" SCRIPT "start.js",
    "/store.js" SCRIPT "store.js",
    "/terminal.js" SCRIPT "terminal.js",
    "/volumes.js" SCRIPT "volumes.js",
    "/widgets.js" SCRIPT "widgets.js",
    "/vendor/uPlot.iife.min.js" SCRIPT "vendor/uPlot.iife.min.js",
    "/vendor/uPlot.min.css" CSS "vendor/uPlot.min.css",
    "/vendor/uPlot.LICENSE" TEXT "vendor/uPlot.LICENSE",
];

/// Returns the page's file at a path.
pub(super) fn static_file_response(path: &str) -> Option<HttpResponse> {
    let (_, kind, content) = FILES.iter().find(|(name, _, _)| *name == path)?;
    Some(response::bytes_response(kind, *content))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use super::*;

    /// Maximum size of all of the page's files, in bytes.
    const BYTES_MAX: usize = 1 << 20;

    #[test]
    fn every_file_is_served_and_all_are_small() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/dashboard/page");
        let list = |path: &'static str| {
            let entries = fs::read_dir(folder.join(&path[1..])).unwrap();
            let files = entries
                .map(Result::unwrap)
                .filter(|entry| entry.path().is_file());
            files.map(move |entry| format!("{path}{}", entry.file_name().to_string_lossy()))
        };
        let there: BTreeSet<String> = list("/").chain(list("/vendor/")).collect();
        let served: BTreeSet<String> = FILES
            .iter()
            .map(|(path, _, _)| match *path {
                "/" => "/index.html".to_owned(),
                path => path.to_owned(),
            })
            .collect();
        assert_eq!(there, served);
        let bytes: usize = FILES.iter().map(|(_, _, content)| content.len()).sum();
        assert!(bytes <= BYTES_MAX, "{bytes} bytes");
    }

    #[test]
    fn the_page_loads_nothing_from_elsewhere_and_parses_no_markup() {
        for (path, _, content) in FILES {
            let text = std::str::from_utf8(content).unwrap();
            let text = text.replace("http://www.w3.org/2000/svg", "");
            let text = text.replace("/*! https://github.com/leeoniya/uPlot", "");
            for word in [
                "http://",
                "https://",
                "innerHTML",
                "insertAdjacentHTML",
                "eval(",
            ] {
                assert!(!text.contains(word), "{path}: {word}");
            }
        }
    }
}
