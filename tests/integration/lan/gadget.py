"""A device without the secret. It sends the packets that arrive on its input as lines of hex digits, by multicast DNS.

python gadget.py ADDRESS PORT
"""

import socket
import sys
import time

if __name__ == "__main__":
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        sender.bind((sys.argv[1], int(sys.argv[2])))
        for line in sys.stdin:
            sender.sendto(bytes.fromhex(line), ("224.0.0.251", 5353))
            time.sleep(0.005)  # a full buffer would drop the packets
