"""Serve the editor with two workers. Open the printed address in two browsers."""

import argparse

import uvicorn

if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m examples.notes", description=__doc__)
    parser.add_argument("--port", type=int, default=8000)
    # All offline changes come as one message, which can be large and slow.
    uvicorn.run(
        "examples.notes.service:app",
        port=parser.parse_args().port,
        workers=2,
        ws_max_size=50_000_000,
        ws_ping_timeout=600,
    )
