package resource

import "testing"

const ensureSysctl = "fleet:sysctl"

// The lab's TestAnsibleSysctl uses the real kernel.
func TestSysctl(t *testing.T) {
	r := newFileRig(t)
	r.system.sysctl.Kernel = r.path("sys")
	r.system.sysctl.Conf = r.path("sysctl.conf")
	r.system.sysctl.Dirs = []string{r.path("etc"), r.path("lib")}
	r.sh("mkdir -p sys/net/v.1 lib; echo 0 >sys/net/a; echo 0 >sys/net/v.1/b; echo net.a=7 >lib/50-x.conf")
	r.converges(ensureSysctl, rigInputs{"name": "net.a", "value": int64(1)}, r.tree)
	r.converges(ensureSysctl, rigInputs{"name": "net.v/1.b", "value": ""}, r.tree)
	r.converges(ensureSysctl, rigInputs{"name": "net/a", "value": "2\t3"}, r.tree)
	r.want("etc/zz-fleet.conf", "-rw-r--r-- 0:0 net/a = 2\t3\nnet.v/1.b = \n")
	r.converges(ensureSysctl, rigInputs{"name": "net.a", "state": "absent"}, r.tree)
	r.want("sys/net/a", "-rw-r--r-- 0:0 2\t3\n")

	r.sh("ln -s nowhere etc/dangling.conf; chown -h 71 etc/dangling.conf")
	for reason, cases := range map[string][]rigInputs{
		"input name":          {{"name": "net/../a", "value": "1"}, {"name": "net.//.a", "value": "1"}, {"name": "net.*", "value": "1"}, {}},
		"either":              {{"name": "net.a"}, {"name": "net.a", "value": "1", "state": "absent"}},
		"one line":            {{"name": "net.a", "value": "1\nnet.b=2"}},
		"not read at boot":    {{"name": "net.a", "value": "1", "file": r.path("etc/x")}, {"name": "net.a", "value": "1", "file": r.path("x.conf")}},
		"no such parameter":   {{"name": "net.c", "value": "1"}},
		"50-x.conf overrides": {{"name": "net.a", "value": "1", "file": r.path("etc/10-a.conf")}},
		"symbolic link":       {{"name": "net.a", "value": "1", "file": r.path("etc/dangling.conf")}}, // restores the running value
	} {
		for _, inputs := range cases {
			r.refuses(ensureSysctl, inputs, reason, r.tree)
		}
	}
}
