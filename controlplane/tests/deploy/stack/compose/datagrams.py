"""Records each datagram at port 7000 as an intruder."""

import socket
import time

with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as listener:
    listener.bind(("0.0.0.0", 7000))
    while True:
        _, (sender, _) = listener.recvfrom(512)
        with open("/srv/log/intruders", "a", encoding="utf-8") as log:
            print(time.ctime(), "datagram", sender, file=log)
