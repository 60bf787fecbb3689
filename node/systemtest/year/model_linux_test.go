package year

// The model of the year simulation knows only what operators asked for, and what was acknowledged.

import (
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
)

// A fact is a value that a key may have had. until is zero while it may still have it.
type fact struct {
	value       string
	from, until time.Time
}

// A model holds the possible values of keys such as "zone/n4". A key has several after a write
// with an unknown outcome. The empty value means that the object does not exist.
type model struct {
	now func() time.Time

	mu    sync.Mutex
	facts map[string][]fact
}

// allow adds a possible value.
func (m *model) allow(key, value string) {
	now := m.now()
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.facts[key] == nil {
		m.facts[key] = []fact{{}} // until now, the object did not exist
	}
	m.facts[key] = append(m.facts[key], fact{value: value, from: now})
}

// set replaces the possible values.
func (m *model) set(key string, values ...string) {
	for _, v := range values {
		m.allow(key, v)
	}

	// End all facts but those just added.
	now := m.now()
	m.mu.Lock()
	defer m.mu.Unlock()
	all := m.facts[key]
	for i := range all[:len(all)-len(values)] {
		if all[i].until.IsZero() {
			all[i].until = now
		}
	}
}

// write records a change that do asks the fleet for. A denial shows that it was not made. After any
// other error, both the old and the new value remain possible.
func (m *model) write(key, value string, do func() error) error {
	m.allow(key, value)
	err := do()
	if err == nil {
		m.set(key, value)
	} else if fleet.KindOf(err) == fleet.Denied {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.facts[key] = m.facts[key][:len(m.facts[key])-1]
	}
	return err
}

// since returns the values that a key may have had at any time after t.
func (m *model) since(key string, t time.Time) (values []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.facts[key] == nil {
		return []string{""}
	}

	for _, f := range m.facts[key] {
		if f.until.IsZero() || f.until.After(t) {
			values = append(values, f.value)
		}
	}
	slices.Sort(values)
	return slices.Compact(values)
}

// may reports whether a key may have had a value at any time after t.
func (m *model) may(key, value string, t time.Time) bool {
	return slices.Contains(m.since(key, t), value)
}

// certain returns the value of a key if it has had only one since t.
func (m *model) certain(key string, t time.Time) (string, bool) {
	values := m.since(key, t)
	return values[0], len(values) == 1
}

func (m *model) keys() (keys []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for key := range m.facts {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return keys
}

// save returns the possible values of all keys since t.
func (m *model) save(t time.Time) map[string][]string {
	saved := map[string][]string{}
	for _, key := range m.keys() {
		saved[key] = m.since(key, t)
	}
	return saved
}

// restore goes back to what save returned.
func (m *model) restore(saved map[string][]string) {
	for _, key := range m.keys() {
		if values := saved[key]; values != nil {
			m.set(key, values...)
		} else {
			m.set(key, "")
		}
	}
}

type jobKind string

const (
	commandJob     jobKind = "command"
	windowJob      jobKind = "window"
	associationJob jobKind = "association"
	onceJob        jobKind = "once"
	runbookJob     jobKind = "runbook"
	patchJob       jobKind = "patch"
)

// A job is work that a person has asked for. Its script names its token.
type job struct {
	token     string
	kind      jobKind
	name      string // of its window or association
	who, zone string // zone is a, b or all
	mode      string // ok, fail, slow, reboot or patch; of a patch job, the snapshot label or "mirror"
	sent      time.Time

	command   fleet.CommandID // empty until it is acknowledged
	execution string          // likewise, for a runbook
	approvals int
}

// A certainty selects whether a condition must have held at some time, or all the time.
type certainty bool

const possibly, certainly certainty = false, true

// holds reports whether the values of a key since t pass a test.
func (m *model) holds(c certainty, key string, t time.Time, test func(value string) bool) bool {
	if c == certainly {
		return !slices.ContainsFunc(m.since(key, t), func(v string) bool { return !test(v) })
	}
	return slices.ContainsFunc(m.since(key, t), test)
}

func is(want string) func(string) bool { return func(v string) bool { return v == want } }

// selects reports whether a job's targets include a host.
func (m *model) selects(c certainty, j *job, host string, t time.Time) bool {
	return j.zone == "all" || m.holds(c, "zone/"+host, t, is(j.zone))
}

// permits reports whether a person's role covers a host. A role for a zone excludes the voters.
func (m *model) permits(c certainty, who, host string, t time.Time) bool {
	if who == admin {
		return true
	}

	coversHost := func(zone string) bool {
		if zone == "all" {
			return true
		}
		return m.holds(c, "zone/"+host, t, is(zone)) && m.holds(c, "voter/"+host, t, is(""))
	}
	return m.holds(c, "person/"+who, t, is("yes")) && m.holds(c, "role/"+who, t, coversHost)
}

// yesIf returns the model's value for a condition.
func yesIf(condition bool) string {
	if condition {
		return "yes"
	}
	return ""
}
