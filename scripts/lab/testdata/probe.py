"""probe.py HOST...: prints the hosts that do not serve, whenever that changes."""
import concurrent.futures
import http.client
import sys
import time


def serves(host: str) -> bool:
    try:
        connection = http.client.HTTPConnection(host, 5432, timeout=3)
        connection.request("GET", "/serving")
        return connection.getresponse().status == 200
    except (OSError, http.client.HTTPException):
        return False


hosts, last = sys.argv[1:], None
with concurrent.futures.ThreadPoolExecutor(len(hosts)) as pool:
    while True:
        down = [host for host, up in zip(hosts, pool.map(serves, hosts)) if not up]
        if down != last:
            print("down:", *down, flush=True)
        last = down
        time.sleep(0.3)
