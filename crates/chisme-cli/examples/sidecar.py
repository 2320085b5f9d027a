"""Registers with an agent (--http-write true) and calls peers: sidecar.py HOST:PORT OWN_PORT"""
import atexit, http.client, http.server, json, os, random, signal, sys, threading, time
from urllib.request import Request, urlopen

AGENT, PORT, instances = f"http://{sys.argv[1]}/v1", int(sys.argv[2]), []
TOKEN = {"Authorization": f"Bearer {os.environ.get('CHISME_HTTP_TOKEN', '')}"}  # if required

class Hello(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"hello from {PORT}\n".encode())

def register():  # the agent deregisters the service 1.5 s after the last request
    urlopen(Request(f"{AGENT}/services/hello", b'{"port": %d, "ttl": "1500ms"}' % PORT, TOKEN, method="PUT"))

def follow_instances():
    for line in urlopen(f"{AGENT}/events"):
        if line.startswith((b"event:", b":")):  # also on keep-alives, as instances can expire
            instances[:] = json.load(urlopen(f"{AGENT}/instances/hello"))

def call():
    trusted = [one for one in instances if one["member"]["state"] == "alive"] or instances[:]
    for address in random.choice(trusted)["addrs"][:1] if trusted else []:
        print(urlopen(f"http://{address}", timeout=1).read().decode(), end="", flush=True)

def repeat(task):
    while True:
        try:
            task()
        except (OSError, http.client.HTTPException) as error:  # request refused, or peer stopped
            print(f"{task.__name__}: {error}", file=sys.stderr)
        time.sleep(0.5)

atexit.register(urlopen, Request(f"{AGENT}/services/hello", headers=TOKEN, method="DELETE"))
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
for task in register, follow_instances, call:
    threading.Thread(target=repeat, args=[task], daemon=True).start()
http.server.ThreadingHTTPServer(("", PORT), Hello).serve_forever()
