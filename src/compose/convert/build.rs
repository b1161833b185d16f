//! Image builds: arguments for `docker build`.

use std::path::Path;

use crate::canonical::is_remote_build_context;
use crate::view::NodeView;

/// Build section of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Build {
    /// Build context: a folder, or a URL that the engine fetches.
    pub context: String,
    /// Path of the Dockerfile, relative to the context.
    pub dockerfile: String,
    /// Content of an inline Dockerfile, instead of a path.
    pub inline: String,
    /// Build stage to stop at.
    pub target: String,
    /// Network of the build steps.
    pub network: String,
    /// Build arguments; one without a value takes the caller's variable.
    pub args: Vec<(String, String)>,
    /// Image labels.
    pub labels: Vec<(String, String)>,
    /// Whether to disable the build cache.
    pub no_cache: bool,
    /// Whether to pull newer versions of the base images.
    pub pull: bool,
}

impl Build {
    /// Reads a service's build section, if there is one.
    pub(super) fn from_view(view: &NodeView<'_>) -> Option<Self> {
        view.is_present().then(|| Self {
            context: match view.get("context").text() {
                context if context.is_empty() => ".".to_owned(),
                context => context,
            },
            dockerfile: view.get("dockerfile").text(),
            inline: view.get("dockerfile_inline").text(),
            target: view.get("target").text(),
            network: view.get("network").text(),
            args: view.get("args").string_pairs(),
            labels: view.get("labels").string_pairs(),
            no_cache: view.get("no_cache").is_true(),
            pull: view.get("pull").is_true(),
        })
    }

    /// Returns the arguments of `docker build` that build and tag `image`.
    pub fn docker_args(&self, image: &str) -> Vec<String> {
        let mut words = vec!["build".to_owned(), "--tag".to_owned(), image.to_owned()];
        let mut flag = |name: &str, value: &str| {
            words.extend([format!("--{name}"), value.to_owned()]);
        };
        if !self.inline.is_empty() {
            flag("file", "-");
        } else if is_remote_build_context(&self.context) && !self.dockerfile.is_empty() {
            flag("file", &self.dockerfile);
        } else if !self.dockerfile.is_empty() {
            // Docker resolves the path against its working directory, not the context.
            let path = Path::new(&self.context).join(&self.dockerfile);
            flag("file", &path.display().to_string());
        }
        for (name, value) in [("target", &self.target), ("network", &self.network)] {
            if !value.is_empty() {
                flag(name, value);
            }
        }
        for (name, pairs) in [("build-arg", &self.args), ("label", &self.labels)] {
            for (key, value) in pairs {
                if value.is_empty() && name == "build-arg" {
                    flag(name, key)
                } else {
                    flag(name, &format!("{key}={value}"))
                }
            }
        }
        for (name, is_set) in [("no-cache", self.no_cache), ("pull", self.pull)] {
            if is_set {
                words.push(format!("--{name}"));
            }
        }
        words.push(self.context.clone());
        words
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_build_option_has_a_flag() {
        let build = Build {
            context: "/srv/app".into(),
            dockerfile: "Dockerfile.prod".into(),
            target: "run".into(),
            args: vec![("V".into(), "1".into()), ("HOME".into(), String::new())],
            labels: vec![("a".into(), "b".into())],
            no_cache: true,
            ..Build::default()
        };
        assert_eq!(
            build.docker_args("web:1").join(" "),
            "build --tag web:1 --file /srv/app/Dockerfile.prod --target run --build-arg V=1 \
             --build-arg HOME --label a=b --no-cache /srv/app"
        );
        let inline = Build {
            context: ".".into(),
            inline: "FROM x".into(),
            ..Build::default()
        };
        assert_eq!(
            inline.docker_args("web").join(" "),
            "build --tag web --file - ."
        );
        let elsewhere = Build {
            context: "https://host/app.git#main".into(),
            dockerfile: "ops/Dockerfile".into(),
            ..Build::default()
        };
        assert_eq!(
            elsewhere.docker_args("web").join(" "),
            "build --tag web --file ops/Dockerfile https://host/app.git#main"
        );
    }
}
