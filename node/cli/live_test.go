package cli

import "testing"

func TestRollout(t *testing.T) {
	w, _ := startFleet(t, 3, 1)
	w.check(t, 0, `(?m)^node01: x$`, `^3 Success`, "run", "--all", "--live", "--", "echo x")
	w.check(t, 0, `(?m)^node02: x$`, ``, "command", "output", "last", "--follow")
	w.check(t, 0, `^20000\n$`, ``, "run", "node01", "--", "seq 20000 | tail -1; true")
	w.check(t, 0, `(?s)^1\n.*\n20000\n$`, `^1 Success`, "run", "node01", "--", "seq 20000")
	w.check(t, 5, `^\n+$`, `node01: stdout \.\.\. truncated: 10\.5 MiB in total, first 10 MiB stored`, "run", "node01", "--", `head -c 11000000 /dev/zero | tr '\0' '\n'`)

	w.check(t, 0, `^$`, `^$`, "run", "--all", "--quiet", "--", "echo x")
	w.check(t, 2, `^node02 \(1\)  Failed, exit code 3\n  x\n$`, `2 Success, 1 Failed of 3`, "run", "--all", "--quiet", "--", `echo x; test $FLEET_NODE_ID != `+w.id(t, "node02")+` || exit 3`)
	w.check(t, 0, `node01`, ``, "run", "--all", "--online", "--dry-run", "--", "x")

	w.check(t, 0, `^x\nnode\[02-03\] \(2\)\n  x\n$`, `(?s)^first on node01, then on the other 2\n.*continuing with the other 2 at`, "run", "--all", "--canary", "1", "--pause", "1s", "--", "echo x")
	w.check(t, 2, `^x\n$`, `not started on the other 2: node\[01,03\]\n$`, "run", "--all", "--canary", "node02", "--yes", "--", "echo x; exit 1")
	w.check(t, 64, `^$`, `cannot prompt after the canaries: stdin is not a terminal\nhint: +use --pause 10m`, "run", "--all", "--canary", "1", "--", "x")
	w.check(t, 64, `^$`, `--live cannot be used with --output json`, "run", "--all", "--live", "-o", "json", "--", "x")
}
