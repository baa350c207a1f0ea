"""A real nginx in front of a server on this machine, from this machine's package."""

import os
import pwd
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import trustme

from tests.helpers.ports import reserved_port

STARTING_SECONDS = 60.0

_SETTINGS = """
daemon off;
master_process off;
{user}
pid {folder}/pid;
events {{ worker_connections 512; }}
http {{
    access_log off;
    client_body_temp_path {folder}/body;
    proxy_temp_path {folder}/proxy;
    fastcgi_temp_path {folder}/fastcgi;
    uwsgi_temp_path {folder}/uwsgi;
    scgi_temp_path {folder}/scgi;
    {servers}
}}
"""
_PROXY = """
upstream shared {{ server {upstream}; keepalive 1; }}
server {{
    listen 127.0.0.1:{port} {ssl};
    {certificate}
    location {path}/ {{
        proxy_pass http://{target}{slash};
        {lines}
    }}
}}
"""
_SHARED = 'proxy_http_version 1.1; proxy_set_header Connection "";'
_WEBSOCKETS = 'proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection "upgrade";'


@contextmanager
def nginx(
    server_url: str,
    *,
    path: str = "",
    shares_connections: bool = False,
    websockets: bool = False,
    authority: trustme.CA | None = None,
    lines: str = "",
) -> Iterator[str]:
    """Yield the URL, with `path`, of a proxy that by default has nothing but `proxy_pass`.

    Args:
        server_url: the server behind the proxy, such as "http://127.0.0.1:8000".
        path: a sub-path such as "/shop", which the proxy removes.
        shares_connections: whether requests of different clients use one connection to the server in turn.
        websockets: whether to pass on the headers of a WebSocket handshake.
        authority: issues the certificate for 127.0.0.1; None: no TLS.
        lines: more directives for the location.
    """
    upstream = server_url.removeprefix("http://").rstrip("/")
    with tempfile.TemporaryDirectory(prefix="calliope-nginx-") as folder, reserved_port() as port:
        pem = Path(folder, "server.pem")
        if authority is not None:
            authority.issue_cert("127.0.0.1", "localhost").private_key_and_cert_chain_pem.write_to_path(pem)
        servers = _PROXY.format(
            upstream=upstream,
            port=port,
            ssl="ssl http2" if authority else "",
            certificate=f"ssl_certificate {pem}; ssl_certificate_key {pem};" if authority else "",
            path=path,
            target="shared" if shares_connections else upstream,
            slash="/" if path else "",
            lines=(_WEBSOCKETS if websockets else _SHARED if shares_connections else "") + lines,
        )
        with nginx_with(servers):
            yield f"{'https' if authority else 'http'}://127.0.0.1:{port}{path}"


@contextmanager
def nginx_with(servers: str) -> Iterator[None]:
    """Run nginx during the block, with some directives in its `http` block."""
    program = shutil.which("nginx") or shutil.which("nginx", path="/usr/sbin")
    assert program, "install nginx, such as with `apt-get install nginx-light`"
    with tempfile.TemporaryDirectory(prefix="calliope-nginx-") as folder:
        user, log = f"user {pwd.getpwuid(0).pw_name};" if os.geteuid() == 0 else "", Path(folder, "log")
        Path(folder, "nginx.conf").write_text(_SETTINGS.format(user=user, folder=folder, servers=servers))
        command = [program, "-p", folder, "-c", "nginx.conf", "-e", log]
        with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
            try:
                deadline = time.monotonic() + STARTING_SECONDS
                while not Path(folder, "pid").exists():
                    assert process.poll() is None, log.read_text()
                    assert time.monotonic() < deadline, "nginx did not start"
                    time.sleep(0.01)
                yield
            finally:
                process.kill()
