// Keeps the page current, follows its log and serves its terminal. Everything else works without scripts.
"use strict";
(() => {
  const find = (query, from = document) => from.querySelector(query);
  const make = (name, kind, text) => Object.assign(document.createElement(name), { className: kind, textContent: text });
  const log = find("#log");

  // The server says that something has changed; then the page is fetched again, and its parts are replaced.
  const key = (one) => one.id || one.getAttribute("formaction") || one.getAttribute("href");
  function replace(old, now) {
    old.querySelectorAll("details[open]").forEach((one) => one.id && find("#" + one.id, now)?.setAttribute("open", ""));
    if (old.outerHTML === now.outerHTML) return;
    const focused = old.contains(document.activeElement) ? document.activeElement : null;
    if (focused?.matches("input, select")) return;
    const left = find(".scroll", old)?.scrollLeft;
    old.replaceWith(now);
    if (left) find(".scroll", now).scrollLeft = left;
    const same = focused && [...now.querySelectorAll("a, button, summary, [tabindex]")].find((one) => key(one) === key(focused));
    same?.focus({ preventScroll: true });
  }
  // Without the daemon, what the page shows may be outdated.
  let lostAt = null, retry = 0;
  function connected(is) {
    lostAt = is ? null : lostAt ?? new Date();
    const banner = find("#offline");
    banner.hidden = is;
    if (!is) banner.textContent = `Not connected since ${lostAt.toLocaleTimeString()}. This page may be outdated.`;
    document.body.classList.toggle("offline", !is);
    clearTimeout(retry);
    if (!is) retry = setTimeout(refresh, 2000);
  }
  let busy = false, again = false;
  async function refresh() {
    again = busy;
    if (busy) return;
    busy = true;
    try {
      const answer = await fetch(location.href, { signal: AbortSignal.timeout(10000) });
      if (answer.status === 401 || answer.status === 403) return location.reload();
      // A proxy answers with 502 to 504 in place of the daemon.
      connected(answer.status < 502);
      if (!lostAt) listen();
      if (answer.ok) {
        const fresh = new DOMParser().parseFromString(await answer.text(), "text/html");
        document.title = fresh.title;
        find("#notices").append(...find("#notices", fresh).children);
        document.querySelectorAll(".part, #contact").forEach((old) => {
          const now = fresh.getElementById(old.id);
          if (now) replace(old, now);
        });
      }
    } catch {
      connected(false);
    } finally {
      busy = false;
    }
    if (again) refresh();
  }

  const LINES = 5000;
  function add(lines) {
    const follows = atEnd();
    for (const [time, isError, pieces] of lines) {
      const line = make("p", isError ? "error" : "", "");
      line.append(make("time", "", time), " ", ...pieces.map(([text, kind]) => (kind ? make("span", kind, text) : text)));
      log.append(line);
    }
    while (log.childElementCount > LINES) log.firstElementChild.remove();
    if (follows) toEnd();
  }
  const atEnd = () => log.scrollHeight - log.scrollTop - log.clientHeight < 40;
  const toEnd = () => (log.scrollTop = log.scrollHeight);
  if (log) {
    const here = find("#here"), latest = find("#latest");
    if (here) log.scrollTop = here.offsetTop - log.offsetTop - log.clientHeight / 2;
    else toEnd();
    log.addEventListener("scroll", () => (latest.hidden = !!here || atEnd()));
    latest.addEventListener("click", toEnd);
  }

  // On narrow screens, the menu scrolls.
  find(".menu [aria-current]")?.scrollIntoView({ block: "nearest", inline: "center" });
  document.addEventListener("keydown", (event) => {
    if (event.key !== "/" || event.ctrlKey || event.altKey || event.metaKey || event.target.closest("input, select, textarea, .terminal")) return;
    event.preventDefault();
    find(".find input")?.focus();
  });

  // Browsers allow few streams for all tabs together, so hidden ones have none.
  let stream = null;
  function listen() {
    if (stream || document.hidden || !find(".part") || "still" in document.body.dataset) return;
    const since = log ? `?log=${encodeURIComponent(document.body.dataset.log)}&since=${encodeURIComponent(log.dataset.since)}` : "";
    stream = new EventSource("/live" + since);
    stream.addEventListener("change", refresh);
    stream.addEventListener("error", () => {
      hush();
      retry = setTimeout(refresh, 1000);
    });
    stream.addEventListener("log", (event) => {
      log.dataset.since = event.lastEventId;
      add(JSON.parse(event.data));
    });
  }
  function hush() {
    stream?.close();
    stream = null;
  }
  document.addEventListener("visibilitychange", () => {
    if (document.hidden) return hush();
    if (find(".part") && !("still" in document.body.dataset)) refresh();
    listen();
  });
  // A link that is cut reports no error.
  setInterval(() => stream && refresh(), 30000);
  addEventListener("pagehide", hush);
  addEventListener("pageshow", listen);

  // An editor grows with its text, so that the numbers stay beside their lines.
  document.querySelectorAll(".editor textarea").forEach((text) =>
    text.addEventListener("input", () => {
      text.rows = text.value.split("\n").length + 2;
      text.previousElementSibling.textContent = Array.from({ length: text.rows }, (_, line) => line + 1).join("\n");
    }));

  const box = find("#terminal");
  if (!box) return;
  const screen = find("pre", box), cursor = make("i", "cursor", "");
  const socket = new WebSocket(location.origin.replace(/^http/, "ws") + box.dataset.socket);
  // Keys that are typed before the connection is there are sent once it is.
  let early = "";
  function send(keys) {
    if (socket.readyState === 1) socket.send("k" + keys);
    else if (socket.readyState === 0) early += keys;
  }
  let application = false, width = 8, height = 18;
  function measure() {
    const probe = make("span", "", "M".repeat(100));
    screen.append(probe);
    width = probe.getBoundingClientRect().width / 100;
    probe.remove();
    height = parseFloat(getComputedStyle(screen).lineHeight);
    const style = getComputedStyle(box), space = parseFloat(style.paddingLeft) * 2;
    const rows = Math.floor((box.clientHeight - space) / height), columns = Math.floor((box.clientWidth - space) / width);
    if (socket.readyState === 1) socket.send(`s${rows},${columns}`);
  }
  socket.onopen = () => {
    // On a touch screen, lines are typed into the form.
    const line = find("#line");
    if (line && !matchMedia("(pointer: coarse)").matches) line.hidden = true;
    screen.replaceChildren();
    measure();
    if (early) send(early);
    new ResizeObserver(measure).observe(box);
    box.focus();
  };
  socket.onclose = () => (find("#ended").hidden = false);
  socket.onmessage = (event) => {
    const news = JSON.parse(event.data);
    cursor.remove();
    while (screen.childElementCount < news.count) screen.append(make("div", "", ""));
    while (screen.childElementCount > news.count) screen.lastElementChild.remove();
    for (const [row, pieces] of Object.entries(news.rows))
      screen.children[row].replaceChildren(...pieces.map(([text, kind]) => make("span", kind, text)));
    const [row, column, isShown, keys] = news.cursor;
    application = keys;
    cursor.hidden = !isShown;
    cursor.style.left = column * width + "px";
    cursor.style.top = row * height + "px";
    screen.append(cursor);
  };
  const ARROWS = { ArrowUp: "A", ArrowDown: "B", ArrowRight: "C", ArrowLeft: "D", Home: "H", End: "F" };
  const KEYS = { Enter: "\r", Backspace: "\x7f", Tab: "\t", Escape: "\x1b", Insert: "\x1b[2~", Delete: "\x1b[3~", PageUp: "\x1b[5~", PageDown: "\x1b[6~",
    F1: "\x1bOP", F2: "\x1bOQ", F3: "\x1bOR", F4: "\x1bOS", F5: "\x1b[15~", F6: "\x1b[17~", F7: "\x1b[18~", F8: "\x1b[19~", F9: "\x1b[20~", F10: "\x1b[21~" };
  box.addEventListener("keydown", (event) => {
    const name = event.key, control = event.ctrlKey && !event.altKey;
    // Shift+Tab leaves the terminal; the browser's own copying and pasting stays.
    if (event.isComposing || event.metaKey || (name === "Tab" && event.shiftKey) || (control && (event.shiftKey || name === "v"))) return;
    if (control && name === "c" && String(getSelection())) return;
    let keys = KEYS[name];
    if (ARROWS[name]) keys = "\x1b" + (application ? "O" : "[") + ARROWS[name];
    else if (name.length === 1) keys = control ? String.fromCharCode(name.toUpperCase().charCodeAt(0) & 31) : (event.altKey && !event.ctrlKey ? "\x1b" : "") + name;
    if (keys === undefined) return;
    event.preventDefault();
    send(keys);
  });
  box.addEventListener("paste", (event) => {
    event.preventDefault();
    send(event.clipboardData.getData("text").replace(/\r?\n/g, "\r"));
  });
})();
