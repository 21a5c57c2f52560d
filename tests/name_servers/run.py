"""run.py DIRECTORY ETCD_DIRECTORY: checks that the binaries there let the first name server decide.

Must run in network and mount namespaces of its own. The first server knows every name
under `mesos` and answers late; the second answers NXDOMAIN at once.
"""

import http.server
import json
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

TIMEOUT_SECONDS = 60


def serve_dns(server, knows_mesos):
    while True:
        query, client = server.recvfrom(1500)
        question = query[12 : query.index(0, 12) + 5]
        is_known = knows_mesos and question[:-4].lower().endswith(b"\x05mesos\0")
        record = b""
        if is_known and question[-4:-2] == b"\0\1":
            record = struct.pack("!HHHIH4B", 0xC00C, 1, 1, 5, 4, 127, 0, 0, 1)
        if knows_mesos:
            time.sleep(0.05)
        header = struct.pack("!5H", 0x8180 if is_known else 0x8183, 1, bool(record), 0, 0)
        server.sendto(query[:2] + header + question + record, client)


class SchedulerStandIn(http.server.BaseHTTPRequestHandler):
    """`migrate` reads the status and the options before it connects to its source."""

    def do_GET(self):
        status = {"service": "etcd", "version": "", "at_ms": 0, "pods": [], "plans": [], "warnings": []}
        body = json.dumps(status | {"mesos": {"state": "connected"}, "cluster": {"state": "formed"}})
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(body.encode())


def expect_connection(what, port, command, environment):
    with socket.create_server(("127.0.0.1", port)) as listener:
        listener.settimeout(TIMEOUT_SECONDS)
        process = subprocess.Popen(command, env=environment, stdout=sys.stderr)
        try:
            listener.accept()[0].close()
        except TimeoutError:
            sys.exit(f"no connection to {what}")
        finally:
            process.kill()
            process.wait()
    print(what)


def main(binaries, scratch):
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    conf = scratch / "resolv.conf"
    conf.write_text("nameserver 127.0.0.53\nnameserver 127.0.0.54\n")
    subprocess.run(["mount", "--bind", conf, "/etc/resolv.conf"], check=True)
    for address, knows_mesos in [("127.0.0.53", True), ("127.0.0.54", False)]:
        server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        server.bind((address, 53))
        threading.Thread(target=serve_dns, args=(server, knows_mesos), daemon=True).start()

    stand_in = http.server.HTTPServer(("127.0.0.1", 8081), SchedulerStandIn)
    threading.Thread(target=stand_in.serve_forever, daemon=True).start()

    def scheduler(name, settings, **sections):
        options = scratch / f"{name}.json"
        defaults = {"masters": ["127.0.0.1:1"], "state_dir": str(scratch / name), "listen": "127.0.0.1:0"}
        defaults["etcd_dir"] = sys.argv[2]
        options.write_text(json.dumps({"scheduler": defaults | settings, **sections}))
        return [binaries / "etcd-scheduler", "--options", options]

    credentials = scratch / "s3"
    credentials.write_text("AWS_ENDPOINT=http://s3.mesos:9000\nAWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\n")
    backup = {"store": "s3://bucket/etcd", "credentials": str(credentials)}
    cli = binaries / "dcos-etcd"
    for what, port, command in [
        ("API", 8080, [cli, "status", "--url", "http://leader.mesos:8080"]),
        ("etcd", 2379, [cli, "migrate", "--from", "http://etcd.mesos:2379", "--dry-run", "--url", "127.0.0.1:8081"]),
        ("Mesos", 5050, scheduler("a", {"masters": ["leader.mesos:5050"]})),
        ("ZooKeeper of Mesos", 2181, scheduler("b", {"masters": ["zk://zk.mesos:2181/mesos"]})),
        ("ZooKeeper", 2182, scheduler("c", {"zookeeper": "zk://zk.mesos:2182/etcd"})),
        ("S3", 9000, scheduler("d", {}, backup=backup)),
    ]:
        expect_connection(what, port, command, {"HOME": str(scratch)})


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        main(Path(sys.argv[1]), Path(directory))
