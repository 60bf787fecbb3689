package process

// This file reads how often a cgroup has hit its memory and task limits, so that Exit can explain why
// a child failed. The kernel's counters cover the whole life of a group, which several children can
// share. Each child therefore subtracts the values that it found when it joined.

import (
	"path"
	"strconv"
	"strings"
)

// pressure counts a group's OOM kills and rejected forks.
type pressure struct{ kills, refusals uint64 }

// pressure reads the group's counters of OOM kills and rejected forks.
func (g *group) pressure() (p pressure) {
	for _, h := range g.c.hierarchies {
		dir := path.Join(h.base, g.name)
		if h.has("pids") {
			p.refusals += g.counter(path.Join(dir, "pids.events"), "max")
		}
		if h.has("memory") {
			file := "memory.oom_control"
			if h.v2 {
				file = "memory.events"
			}
			p.kills += g.counter(path.Join(dir, file), "oom_kill")
		}
	}
	return p
}

// counter returns the named value from a file of "name number" lines.
func (g *group) counter(file, name string) uint64 {
	b, err := g.c.files.read(file)
	if err != nil {
		return 0 // an older kernel
	}
	for line := range strings.Lines(string(b)) {
		if value, ok := strings.CutPrefix(line, name+" "); ok {
			n, _ := strconv.ParseUint(strings.TrimSpace(value), 10, 64)
			return n
		}
	}
	return 0
}

// since returns the OOM kills and rejected forks since join.
func (g *group) since() pressure {
	if g == nil {
		return pressure{}
	}
	now := g.pressure()
	if now.kills < g.before.kills || now.refusals < g.before.refusals { // the group was recreated
		return now
	}
	return pressure{now.kills - g.before.kills, now.refusals - g.before.refusals}
}
