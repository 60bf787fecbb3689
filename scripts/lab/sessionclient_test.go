//go:build lab && linux

package lab_test

import (
	"testing"
	"time"

	"fleet/scripts/lab"
)

// TestSessionClient covers cases that need real accounts, a real terminal or a network partition.
func TestSessionClient(t *testing.T) {
	t.Parallel()
	l := lab.New(t, lab.Options{Hosts: 2})
	l.Found(1)
	first, far := l.Hosts()[0], l.Hosts()[1]
	name := far.Name() + ".acme"

	far.Sh("useradd -m deploy").OK()
	first.Fleet("operator", "add", "kim", "--new", "/root/kim", "--may", "StartSession:deploy").OK()
	first.Fleet("exec", "--credential", "/root/kim", "deploy@"+name, "--", "id", "-un").OK().Has(`deploy`)
	first.Fleet("exec", "--credential", "/root/kim", name, "--", "true").Want(255).Has(`StartSession:root`)

	first.Sh("mkdir -p -m 700 /root/.ssh && fleet ssh-config >/root/.ssh/config && seq 5000000 >/root/x").OK()
	first.Sh("scp /root/x " + name + ":~deploy/ && scp deploy@" + name + ":x /root/y && cmp /root/x /root/y").OK()

	// A host that is literally named HOST.FLEET takes precedence over HOST.
	first.Fleet("node", "rename", first.Name(), name).OK()
	first.Fleet("exec", name, "--", "hostname").OK().Has(first.Name())

	term := first.Terminal()
	defer term.Close()
	term.Type("stty erase ^H iutf8; fleet exec -t " + far.Name() + " -- stty -a")
	term.Wait(`erase = \^H;[\s\S]*\siutf8[\s\S]*# ?$`, time.Minute)
	term.Type("before=$(stty -g); fleet shell " + far.Name() + `; code=$?; [ "$(stty -g)" = "$before" ] && echo restored $code`)
	term.Wait(far.Name()+`:~# ?$`, time.Minute)
	l.Isolate(far)
	term.Type("lost")
	term.Type("~.")
	term.Wait(`escape sequence[\s\S]*restored 255`, time.Minute)
}
