# Prints the ClusterShell result for each expression on standard input, one per line: the
# names, or "refused".
import sys
from ClusterShell.NodeSet import NodeSet, RESOLVER_NOGROUP

for line in sys.stdin:
    try:
        s = NodeSet(line.rstrip("\n"), resolver=RESOLVER_NOGROUP)
        print(" ".join(s))
    except Exception:
        print("refused")
