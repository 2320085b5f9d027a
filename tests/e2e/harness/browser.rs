//! Drives headless Chromium so that tests can inspect and interact with a live page.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::wait::until;
use super::{cpu_lock, system};

/// A browser process with a single page, controlled over the DevTools protocol (NUL-terminated JSON
/// messages).
pub(crate) struct Browser {
    process: Child,
    requests: ChildStdin,
    answers: BufReader<ChildStdout>,
    session: Option<String>,
    sent: u64,
    /// The errors that the page has reported.
    errors: Vec<Value>,
    _home: TempDir,
}

impl Browser {
    /// Launches a browser through `shell`, which may run in a network namespace, and opens `url`.
    ///
    /// Browsers are CPU-heavy, so this first acquires the [CPU lock](cpu_lock::acquire).
    pub(crate) fn open(mut shell: Command, url: &str) -> Self {
        let thread = std::thread::current();
        let test = thread.name().expect("a test's thread has its name");
        assert!(
            ["browser::", "linux::", "status_page::"].iter().any(|module| test.contains(module)),
            "move this test to a module named `browser`, so that the macOS workflow skips it"
        );
        let program = system::find_program(&["chromium", "chromium-browser", "google-chrome"]);
        cpu_lock::acquire();
        let home = TempDir::new().expect("a folder for the profile");
        // Chromium reads DevTools requests from fd 3 and responds on fd 4, so map stdio to those.
        let start = r#"exec "$0" --headless=new --no-sandbox --disable-gpu --no-first-run --disable-dev-shm-usage \
            --user-data-dir="$HOME" --window-size=1280,900 --remote-debugging-pipe 3<&0 4>&1 </dev/null 2>/dev/null"#;
        let mut process = shell
            .args(["-c", start])
            .arg(program)
            .env("HOME", home.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("spawn");
        let requests = process.stdin.take().expect("a pipe");
        let answers = BufReader::new(process.stdout.take().expect("a pipe"));
        let mut browser = Self {
            process,
            requests,
            answers,
            session: None,
            sent: 0,
            errors: Vec::new(),
            _home: home,
        };
        let target = browser.call("Target.createTarget", json!({ "url": "about:blank" }));
        let target = json!({ "targetId": target["targetId"], "flatten": true });
        let session = browser.call("Target.attachToTarget", target);
        browser.session = session["sessionId"].as_str().map(str::to_owned);
        browser.call("Runtime.enable", json!({}));
        browser.call("Log.enable", json!({}));
        browser.call("Page.navigate", json!({ "url": url }));
        browser
    }

    fn call(&mut self, method: &str, params: Value) -> Value {
        self.sent += 1;
        let mut request = json!({ "id": self.sent, "method": method, "params": params });
        if let Some(session) = &self.session {
            request["sessionId"] = json!(session);
        }
        self.requests.write_all(format!("{request}\0").as_bytes()).expect("the browser runs");
        loop {
            let mut message = Vec::new();
            self.answers.read_until(0, &mut message).expect("the browser runs");
            message.pop();
            let message: Value = serde_json::from_slice(&message).expect("JSON");
            if message["id"] == self.sent {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].clone();
            }
            let is_error = message["method"] == "Runtime.exceptionThrown"
                || message["params"]["entry"]["level"] == "error"
                || message["params"]["type"] == "error";
            if is_error {
                self.errors.push(message);
            }
        }
    }

    /// Runs a script in the page and returns its value.
    #[track_caller]
    pub(crate) fn eval(&mut self, script: &str) -> Value {
        let params = json!({ "expression": script, "returnByValue": true, "awaitPromise": true });
        let answer = self.call("Runtime.evaluate", params);
        assert!(answer["exceptionDetails"].is_null(), "{script}: {answer}");
        answer["result"]["value"].clone()
    }

    /// Waits until `text` is visible on the page.
    #[track_caller]
    pub(crate) fn expect(&mut self, text: &str) {
        until(&format!("the page shows {text:?}"), || {
            let shown = self.eval("document.body?.innerText");
            shown.as_str().is_some_and(|shown| shown.contains(text))
        });
    }

    /// Emulates a phone with a 360 x 740 viewport.
    pub(crate) fn emulate_phone(&mut self) {
        let screen = json!({ "width": 360, "height": 740, "deviceScaleFactor": 2, "mobile": true });
        self.call("Emulation.setDeviceMetricsOverride", screen);
    }

    /// Emulates the system's dark mode.
    pub(crate) fn emulate_dark_mode(&mut self) {
        let feature = json!({ "name": "prefers-color-scheme", "value": "dark" });
        self.call("Emulation.setEmulatedMedia", json!({ "features": [feature] }));
    }

    /// Grants clipboard access and emulates the focus that the clipboard API requires.
    pub(crate) fn allow_clipboard(&mut self) {
        let permissions = json!(["clipboardReadWrite", "clipboardSanitizedWrite"]);
        self.call("Browser.grantPermissions", json!({ "permissions": permissions }));
        self.call("Emulation.setFocusEmulationEnabled", json!({ "enabled": true }));
    }

    /// Presses and releases a key. `name` is a `KeyboardEvent.key` value.
    pub(crate) fn press_key(&mut self, name: &str) {
        for kind in ["rawKeyDown", "keyUp"] {
            self.call("Input.dispatchKeyEvent", json!({ "type": kind, "key": name }));
        }
    }

    /// Sets the download directory.
    pub(crate) fn save_files_in(&mut self, directory: &Path) {
        let params = json!({ "behavior": "allow", "downloadPath": directory });
        self.call("Browser.setDownloadBehavior", params);
    }

    /// Returns the page's console errors.
    pub(crate) fn errors(&mut self) -> &[Value] {
        // Make a dummy call to collect any pending error notifications.
        self.eval("0");
        &self.errors
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
