package process

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestScope(t *testing.T) {
	const service = "/system.slice/" + serviceUnit
	f := newFakeTree(allControllers, map[string][]int{"/": {1}, service: {4001}})
	f.systemd, f.groups[fakeRoot].out = true, allControllers
	open := func() *Cgroups { return openCgroups(f, []byte("0::"+service+"\n"), []byte(fakeMounts)) }
	c, base, starts, failure := open(), "/"+groupRoot, 0, errors.New("refused")
	var ended chan struct{}
	c.scope.start = func(unit string) (<-chan struct{}, error) {
		if starts++; failure != nil {
			return nil, failure
		}
		base, ended = "/system.slice/"+unit, make(chan struct{})
		f.groups[fakeRoot+base] = &fakeGroup{has: allControllers, procs: []int{4001 + starts}, values: map[string]string{}}
		return ended, nil
	}
	pid := 5000
	runTwo := func(wantStarts int) {
		t.Helper()
		for range 2 {
			pid++
			g, err := c.join("m", Limits{Tasks: 9})
			if err != nil {
				t.Fatal(err)
			}
			err = g.place(pid, false, Limits{})
			if did := f.take(); err != nil || starts != wantStarts || !strings.Contains(did, base+"/"+groupName("m")+"/pids.max=9") {
				t.Fatalf("%v after %d starts, want a limited group in %s:\n%s", err, starts, base, did)
			}
		}
	}
	runTwo(1)
	if !strings.HasSuffix(c.String(), "no systemd scope: refused") {
		t.Errorf("the failure is not shown: %s", c)
	}
	failure, c.scope.retry = nil, time.Time{}
	runTwo(2)
	close(ended)
	runTwo(3)
	if found := open().find("m").processes(); len(found) != 6 {
		t.Errorf("the next agent finds %v, want all six", found)
	}
}
