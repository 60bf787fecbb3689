package patch

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"fleet/node/definition"
)

// security is the classification of what mends security.
const security = "Security"

// pkg is an installed package.
type pkg struct {
	name, arch, version string
	section, priority   string
	held                bool
	broken              string    // why it is not installed wholly
	installed           time.Time // zero where the package manager does not say it
}

func (p *pkg) id() string { return p.name + "." + p.arch }

// update is a newer version of an installed package, which the mirrors have.
type update struct {
	version        string
	classification string // Security, Bugfix, Enhancement
	severity       string
	repository     string
	ids            []string  // advisories and CVEs
	released       time.Time // zero: not published
}

// found is what a host has and is offered.
type found struct {
	product  string              // Debian12
	packages []pkg               // installed
	updates  map[string][]update // by pkg.id, the newest first
}

// times is when the host first saw each version, by "name.arch version".
type times map[string]time.Time

// learn takes what others saw before this host did: answers to AskFirstSeen.
func (t times) learn(seen []string) {
	for _, line := range seen {
		i := strings.LastIndexByte(line, ' ')
		at, err := time.Parse(time.RFC3339, line[i+1:])
		if err != nil || i < 0 {
			continue // this host has its own word
		}
		if own, ok := t[line[:i]]; !ok || at.Before(own) {
			t[line[:i]] = at
		}
	}
}

// values are what the filters of a baseline are compared with.
func (f *found) values(p *pkg, u *update, key string) []string {
	switch key {
	case "PRODUCT":
		return []string{f.product}
	case "CLASSIFICATION":
		return []string{u.classification}
	case "SEVERITY":
		return []string{u.severity}
	case "PRIORITY":
		return []string{p.priority}
	case "SECTION":
		return []string{p.section}
	case "NAME":
		return []string{p.name}
	case "ARCH":
		return []string{p.arch}
	case "VERSION":
		return []string{u.version}
	case "REPOSITORY":
		return []string{u.repository}
	case "ADVISORY_ID", "CVE_ID":
		return u.ids
	}
	return nil
}

// fits compares without regard to letter case; "*" fits also what is not known.
func fits(pattern string, values []string) bool {
	if pattern == "*" {
		return true
	}
	return slices.ContainsFunc(values, func(v string) bool {
		ok, err := path.Match(strings.ToLower(strings.ReplaceAll(pattern, "/", "|")), strings.ToLower(strings.ReplaceAll(v, "/", "|")))
		return ok && err == nil
	})
}

// named reports whether a list of a baseline names a version of a package: by the
// name, in the forms that SSM knows, or by an advisory or CVE.
func named(list []string, p *pkg, version string, ids []string) bool {
	_, plain, epoch := strings.Cut(version, ":")
	if !epoch {
		plain = version
	}
	upstream, _, _ := strings.Cut(plain, "-")
	forms := append([]string{
		p.name, p.id(), p.name + "-" + upstream, p.name + "-" + plain, p.name + "-" + plain + "." + p.arch,
		p.name + "-" + version, p.name + "-" + version + "." + p.arch, p.name + "=" + version,
	}, ids...)
	return slices.ContainsFunc(list, func(pattern string) bool { return fits(pattern, forms) })
}

func (f *found) matches(filters []definition.Filter, p *pkg, u *update) bool {
	for _, filter := range filters {
		values := f.values(p, u, filter.Key)
		if !slices.ContainsFunc(filter.Values, func(pattern string) bool { return fits(pattern, values) }) {
			return false
		}
	}
	return true
}

// approve says whether a baseline wants an update, at which level, and if not, why.
func (f *found) approve(b *definition.Baseline, p *pkg, u *update, since, now time.Time) (level, not string) {
	if named(b.Rejected, p, u.version, u.ids) {
		return "", "rejected"
	}
	if named(b.Approved, p, u.version, u.ids) {
		return cmp.Or(b.Level, "UNSPECIFIED"), ""
	}
	if !f.matches(b.Global, p, u) {
		return "", "not approved"
	}
	not = "not approved"
	for _, r := range b.Rules {
		// Who asks for a class by name means it, whatever it is.
		classed := slices.ContainsFunc(r.Filters, func(f definition.Filter) bool { return f.Key == "CLASSIFICATION" })
		if !f.matches(r.Filters, p, u) || u.classification != security && !r.NonSecurity && !classed {
			continue
		}
		if !r.Until.IsZero() && !since.Before(r.Until) {
			continue
		}
		if from := since.AddDate(0, 0, r.AfterDays); r.AfterDays > 0 && now.Before(from) {
			if level == "" {
				not = waits + from.Format(time.DateOnly) + " on"
			}
			continue
		}
		of := cmp.Or(r.Level, "UNSPECIFIED")
		if level == "" || slices.Index(definition.Levels, of) < slices.Index(definition.Levels, level) {
			level = of
		}
	}
	if level != "" {
		not = ""
	}
	return level, not
}

// decide gives each package its state by a baseline. seen is brought up to date.
func (f *found) decide(b *definition.Baseline, only []string, seen times, now time.Time) (patches []Patch, counts map[State]int) {
	counts = map[State]int{}
	offered := times{}
	applies := map[string]bool{}
	for i := range f.packages {
		p := &f.packages[i]
		for _, name := range b.Approved {
			if fits(name, []string{p.name, p.id()}) {
				applies[name] = true
			}
		}
		patch := Patch{Name: p.id(), Version: p.version, State: Installed, InstalledTime: p.installed}
		var refused *Patch
		for _, u := range f.updates[p.id()] {
			key := p.id() + " " + u.version
			offered[key] = cmp.Or(seen[key], now)
		}
		// A list says what is installed, as in SSM. What else the baseline wants stays missing.
		listed := slices.ContainsFunc(f.updates[p.id()], func(u update) bool { return named(only, p, u.version, u.ids) })
		for _, u := range f.updates[p.id()] {
			since := cmp.Or(u.released, offered[p.id()+" "+u.version])
			for _, name := range b.Approved {
				if fits(name, u.ids) {
					applies[name] = true
				}
			}
			level, not := f.approve(b, p, &u, since, now)
			if listed {
				level, not = cmp.Or(level, "UNSPECIFIED"), ""
				if !named(only, p, u.version, u.ids) {
					not = unlisted
				}
			}
			one := Patch{
				Name: p.id(), Version: p.version, Offered: u.version, Classification: u.classification, Severity: u.severity,
				Level: level, Since: since, IDs: u.ids, State: Missing, InstalledTime: p.installed,
			}
			if not == "" {
				switch {
				case p.held:
					one.Reason = heldReason
				case len(only) > 0 && !listed:
					one.Reason = unlisted
				default:
					one.wanted = true // also over a version that is installed in part
				}
				patch, refused = one, nil
				break // the newest that is approved
			}
			if refused == nil {
				one.State, one.Reason = InstalledOther, not
				refused = &one
			}
		}
		switch {
		case refused != nil:
			patch = *refused
		case patch.State == Installed && !f.covers(b, p):
			patch.State = InstalledOther
		}
		if b.Block && patch.State != Missing && named(b.Rejected, p, p.version, nil) {
			patch.State, patch.Reason = InstalledRejects, "rejected, and installed"
		}
		if p.broken != "" {
			patch.State, patch.Reason = Failed, p.broken
		}
		counts[patch.State]++
		if patch.Offered != "" || !patch.State.Compliant() {
			patches = append(patches, patch)
		}
	}
	for _, name := range b.Approved {
		if !applies[name] {
			counts[NotApplicable]++
			patches = append(patches, Patch{Name: name, State: NotApplicable, Reason: "nothing on this host has this name"})
		}
	}
	clear(seen)
	maps.Copy(seen, offered)
	return patches, counts
}

const (
	heldReason = "held on this host"
	unlisted   = "not in the list of this installation"
	waits      = "approved from " // a day
)

// covers reports whether patches of a package would be approved, if there were any.
func (f *found) covers(b *definition.Baseline, p *pkg) bool {
	if named(b.Rejected, p, p.version, nil) {
		return false
	}
	if named(b.Approved, p, p.version, nil) {
		return true
	}
	u := &update{version: p.version}
	of := func(filters []definition.Filter) []definition.Filter { // what says something of the package itself
		return slices.DeleteFunc(slices.Clone(filters), func(f definition.Filter) bool {
			return !slices.Contains([]string{"PRODUCT", "PRIORITY", "SECTION", "NAME", "ARCH"}, f.Key)
		})
	}
	return f.matches(of(b.Global), p, u) && slices.ContainsFunc(b.Rules, func(r definition.Rule) bool { return f.matches(of(r.Filters), p, u) })
}

// spec is a version of a package as it is installed by name.
func (p *Patch) spec() (name, arch, version string) {
	i := strings.LastIndexByte(p.Name, '.')
	if i < 0 {
		return p.Name, "", p.Offered
	}
	return p.Name[:i], p.Name[i+1:], p.Offered
}
