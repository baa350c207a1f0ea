"""A hub with TLS on its own port, which `calliope hub serve` does not offer."""

import argparse
import asyncio
import signal
import ssl

from replication.spaces import Hub


async def serve(options: argparse.Namespace) -> None:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(options.certificate)
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, (stop := asyncio.Event()).set)
    async with Hub.open(options.data, marks=options.marks, listen=options.listen, tls_server=context) as hub:
        print(f"the hub listens at {hub.address}", flush=True)
        await stop.wait()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    for name in "--data", "--marks", "--certificate", "--listen":
        parser.add_argument(name, required=True)
    asyncio.run(serve(parser.parse_args()))
