#!/usr/bin/env python3
"""Renders the screenshots of the playground and of two reports. Needs chromium."""

import base64
import json
import os
import pathlib
import re
import subprocess
import tempfile
import time

ROOT = pathlib.Path(__file__).parents[3]
CHISME_SIM = os.environ.get("CHISME_SIM", ROOT / "target/release/chisme-sim")
SIZE = {"width": 1366, "height": 850}
# The scene to show. The playground restores its state from the URL fragment.
STATE = {
    "scenario": "", "nodes": 12, "seed": 7, "detectors": ["chisme", "down-1s"], "now": 5_750_000, "playing": False, "speed": 1,
    "faults": [{"at": 1_000_000, "kind": "kill", "nodes": [7]}, {"at": 2_000_000, "kind": "partition", "nodes": [1, 2, 3]}],
}


def call(browser, method, session=None, **params):
    """Calls a DevTools protocol method and returns its result. Messages are NUL-terminated."""
    request = {"id": 1, "method": method, "params": params, **({"sessionId": session} if session else {})}
    browser.stdin.write(json.dumps(request).encode() + b"\0")
    browser.stdin.flush()
    while True:
        message = b"".join(iter(lambda: browser.stdout.read(1), b"\0"))
        answer = json.loads(message)
        if answer.get("id") == 1:
            return answer["result"]


def save_screenshot(browser, session, path, height=SIZE["height"]):
    # Let the nodes move to their places.
    time.sleep(1)
    clip = {"x": 0, "y": 0, "width": SIZE["width"], "height": height, "scale": 1}
    picture = call(browser, "Page.captureScreenshot", session, format="webp", quality=80, clip=clip, captureBeyondViewport=True)["data"]
    (ROOT / path).write_bytes(base64.b64decode(picture))


with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as home:
    server = subprocess.Popen([CHISME_SIM, "play", "--port", "0"], stdout=subprocess.PIPE, text=True)
    address = re.search(r"http://\S+", server.stdout.readline())[0]
    command = f"exec chromium --headless=new --no-sandbox --disable-gpu --user-data-dir={home} --remote-debugging-pipe 3<&0 4>&1 2>/dev/null"
    browser = subprocess.Popen(["sh", "-c", command], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    try:
        target = call(browser, "Target.createTarget", url="about:blank")["targetId"]
        session = call(browser, "Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        call(browser, "Emulation.setDeviceMetricsOverride", session, **SIZE, deviceScaleFactor=1, mobile=False)
        call(browser, "Emulation.setScrollbarsHidden", session, hidden=True)
        call(browser, "Page.navigate", session, url=f"{address}#{json.dumps(STATE, separators=(',', ':'))}")
        page = lambda script: call(browser, "Runtime.evaluate", session, expression=script)["result"].get("value")
        while not page("document.getElementById('story')?.innerText.includes('All others know that n7 is down')"):
            time.sleep(0.1)
        save_screenshot(browser, session, "simulations/playground.webp")

        split = pathlib.Path(home, "split.toml")
        split.write_text(re.search(r"```toml\n(.*?)```", (ROOT / "README.md").read_text(), re.S)[1])
        for scenario, picture, height in [(split, "split-report", 1060), ("pagerduty-2013", "report", SIZE["height"])]:
            report = f"{home}/{picture}.html"
            subprocess.run([CHISME_SIM, "run", scenario, "--report", report], check=True)
            call(browser, "Page.navigate", session, url=f"file://{report}")
            while not page(f"location.pathname === '{report}' && document.querySelector('.saved .run') !== null"):
                time.sleep(0.1)
            save_screenshot(browser, session, f"crates/chisme-book/src/how-to/{picture}.webp", height)
    finally:
        browser.kill()
        server.kill()
        browser.wait()
