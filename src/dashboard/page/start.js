// Loads the page, and again if that fails: a browser gives up its requests whenever a network
// interface of the machine comes or goes, as one does with each container on a Docker host.

const PAUSE_MS = 500;
const TRIES_MAX = 20;

function again(error) {
  const tries = Number(sessionStorage.getItem("tries")) + 1;
  if (tries > TRIES_MAX) {
    sessionStorage.removeItem("tries");
    throw error;
  }
  sessionStorage.setItem("tries", tries);
  setTimeout(() => location.reload(), PAUSE_MS);
}

// A link may have a sheet although nothing came: then its rules cannot be read.
function hasRules({ sheet }) {
  try {
    return sheet.cssRules.length > 0;
  } catch {
    return false;
  }
}

// Not before: some browsers run this while stylesheets are still on their way.
addEventListener("load", () => {
  if (window.uPlot && [...document.querySelectorAll("link[rel=stylesheet]")].every(hasRules)) {
    import("./main.js").then(() => sessionStorage.removeItem("tries"), again);
  } else {
    again(new Error("the page's styles or charts cannot be loaded"));
  }
});
