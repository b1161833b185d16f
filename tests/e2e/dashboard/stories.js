// What people do with the dashboard, and what they see then.

"use strict";

const assert = require("node:assert/strict");

const view = (page, name) => page.getByRole("navigation").getByRole("link", { name, exact: true }).click();
const row = (page, name) => page.locator(".row").filter({ hasText: name });

// Resolves when the page has this text; rejects after the browser's timeout.
const says = (place, text) => place.getByText(text).first().waitFor();

// An operator looks at a service that logs markup, scales it, reads its log, uses a shell, and
// drains a host. `talk` runs with one replica.
exports.operate = async ({ open, address }, host) => {
  const page = await open();
  await says(page, "Everything runs");
  assert.equal(new URL(page.url()).hash, "#/", "the token does not stay in the address");

  await page.keyboard.press("/");
  await page.keyboard.type("talk");
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: "talk" }).waitFor();
  await page.getByRole("button", { name: "Scale" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByRole("button", { name: "One more" }).click();
  await dialog.getByRole("button", { name: "One more" }).click();
  await says(dialog, "talk.3");
  await dialog.getByRole("button", { name: "Scale to 3" }).click();
  await dialog.waitFor({ state: "detached" });
  await page.locator(".tasks .row .state-word.ok").nth(2).waitFor();

  await page.getByRole("tab", { name: "Log" }).click();
  await says(page.getByRole("log"), "<b>tick</b> 2");
  assert.equal(await page.getByRole("log").locator("span b").count(), 0, "text is no markup");
  const before = await page.locator(".log-lines > div").count();
  await page.locator(".log-lines > div").nth(before + 2).waitFor();

  await page.getByRole("tab", { name: "Shell" }).click();
  const screen = page.getByRole("textbox", { name: /^Shell in talk/ });
  await says(screen, /[#$]/);
  await page.keyboard.type("echo $((40 + 2))0\n");
  await says(screen, /^420/);

  await view(page, "Hosts");
  await row(page, host).getByRole("link").click();
  await page.getByRole("button", { name: "Drain" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Drain" }).click();
  await says(page, "drained");
  await says(page, "No tasks run here.");
  await page.getByRole("button", { name: "Activate" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Activate" }).click();
  await page.getByText("drained").waitFor({ state: "detached" });

  // Without its cookie nobody gets anything.
  const stranger = await (await open(address.split("#")[0])).request.get(new URL("/api/stream", address).href);
  assert.equal(stranger.status(), 403);
};

// Ten people look at once while the leader fails.
exports.look = async ({ open, views }) => {
  const pages = await Promise.all(Array.from({ length: 10 }, () => open()));
  await Promise.all(pages.map((page) => says(page, "Everything runs")));
  const [first] = pages;
  for (const name of views) {
    await view(first, name);
    await first.locator("nav a.here", { hasText: name }).waitFor();
  }
  await first.getByRole("button", { name: "Kill the leader" }).click();
  await first.getByRole("dialog").getByRole("button", { name: "Kill" }).click();
  const result = first.locator(".figure").filter({ hasText: "Writes lost" });
  await result.waitFor();
  assert.match(await result.innerText(), /\b0 of [1-9]/);
  // All of them see what happens next.
  await view(first, "Services");
  await row(first, "talk").getByRole("link").click();
  await first.getByRole("button", { name: "Scale" }).click();
  await first.getByRole("dialog").getByRole("button", { name: "One more" }).click();
  await first.getByRole("dialog").getByRole("button", { name: "Scale to 2" }).click();
  await Promise.all(pages.slice(1).map((page) => page.locator(".tile").filter({ hasText: "talk" }).getByText("2/2").waitFor()));
};

// A screen on the wall shows the swarm and offers no change.
exports.wall = async ({ open, address }) => {
  // Nobody is there to load it again when the browser gives up a request.
  const lost = ["style.css", "store.js"];
  const lose = (route) => {
    if (!route.request().url().endsWith(`/${lost[0]}`)) return route.continue();
    lost.shift();
    return route.abort();
  };
  const page = await open(address, {}, (page) => page.route(/\/(style\.css|store\.js)$/, lose));
  await says(page, "Everything runs");
  assert.deepEqual(lost, []);
  await view(page, "Services");
  await row(page, "talk").getByRole("link").click();
  await page.getByRole("tab", { name: /^Tasks/ }).waitFor();
  for (const name of ["Scale", "Restart", "Log", "Shell"]) {
    assert.equal(await page.getByRole("button", { name }).count(), 0, name);
  }
  const status = await page.evaluate(async () => {
    const body = JSON.stringify({ verb: "restart", service: "talk" });
    const answer = await fetch("/api/do", { method: "POST", headers: { "Content-Type": "application/json" }, body });
    return answer.status;
  });
  assert.equal(status, 403);
};

// What programs write to a terminal, and the screen that it makes. Runs in the browser.
const screens = async () => {
  const { Terminal } = await import("/terminal.js");
  const answers = [];
  const shown = (...parts) => {
    const terminal = new Terminal(6, 3, (text) => answers.push(text));
    for (const part of parts) terminal.write(part);
    return terminal.cells.map((line) => line.map((cell) => cell.text).join("").trimEnd()).join("|");
  };
  const last = new Terminal(6, 3, () => {});
  for (const part of ["old\r\n", "\x1b[?1049hfull", "\x1b[?1049l", "new"]) last.write(part);
  return {
    wraps: shown("abcdefgh"),
    scrolls: shown("1\r\n2\r\n3\r\n4"),
    moves: shown("abc\x1b[2;3Hx\x1b[1;1Hy"),
    erases: shown("abcdef\x1b[1;3H\x1b[K"),
    edits: shown("abcdef\x1b[1;2H\x1b[2P\x1b[1@-"),
    region: shown("1\r\n2\r\n3\x1b[1;2r\x1b[2;1H\n4"),
    inPieces: shown("a\x1b", "[3", "1mb\x1b]0;title", "\x07c"),
    unknown: shown("a\x1b[>4;1mb\x1b(Bc\x1b[=5u"),
    backFromFullScreen: last.cells.map((line) => line.map((cell) => cell.text).join("").trimEnd()).join("|"),
    answers: shown("ab\x1b[6n") && answers.join(),
  };
};

// Every view of a large made-up swarm, in both themes and on a telephone.
exports.large = async ({ open, address, views }, pictures) => {
  const sizes = { desk: { width: 1440, height: 900 }, phone: { width: 390, height: 844 } };
  for (const colorScheme of ["light", "dark"]) {
    for (const [size, viewport] of Object.entries(sizes)) {
      const page = await open(address, { colorScheme, viewport });
      await page.locator("canvas").waitFor();
      for (const name of views) {
        await view(page, name);
        await page.evaluate(() => new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn))));
        const wide = await page.evaluate(() => document.querySelector("main").scrollWidth - innerWidth);
        assert.ok(wide <= 0, `${name} is ${wide} px too wide on a ${size}`);
        if (pictures) await page.screenshot({ path: `${pictures}/${name}-${size}-${colorScheme}.png` });
      }
      assert.deepEqual(await page.evaluate(screens), {
        wraps: "abcdef|gh|", scrolls: "2|3|4", moves: "ybc|  x|", erases: "ab||", edits: "a-def||", region: "2|4|3",
        inPieces: "abc||", unknown: "abc||", backFromFullScreen: "old|new|", answers: "\x1b[1;3R",
      });
      // Rows out of sight are not in the page.
      await view(page, "Hosts");
      assert.ok((await page.locator(".row").count()) < 100);
      await page.context().close();
    }
  }
};
