package patch

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet/node/lib/sleep"
)

// runningServices are the services that run now; none where there is no systemd.
func (t *tools) runningServices(ctx context.Context) ([]string, error) {
	if t.find("systemctl") == "" {
		return nil, nil
	}
	out, err := t.read(ctx, "systemctl", "list-units", "--type=service", "--state=running", "--plain", "--no-legend", "--no-pager")
	if said(err, "not been booted with systemd", "Failed to connect to bus") {
		return nil, nil
	}
	var all []string
	for line := range strings.Lines(out) {
		if w := strings.Fields(line); len(w) > 0 && !strings.HasPrefix(w[0], "user@") {
			all = append(all, w[0])
		}
	}
	return all, err
}

const (
	serviceStart = 90 * time.Second // which a service may take to run again
	serviceLook  = 2 * time.Second  // how often it is looked
)

// awaitServices waits until all of some services have run for a while without a
// restart, and answers those that do not come to that.
func (t *tools) awaitServices(ctx context.Context, names []string, while time.Duration) (stopped []string, err error) {
	if len(names) == 0 {
		return nil, nil
	}
	deadline := time.Now().Add(serviceStart + while)
	var well time.Time // since when all run
	before := map[string]string{}
	for {
		out, err := t.showServices(ctx, names)
		if err != nil {
			return nil, err
		}
		var restarts map[string]string
		stopped, restarts = parseServices(out)
		for name, n := range restarts {
			if old, ok := before[name]; ok && old != n {
				well = time.Time{}
				stopped = append(stopped, name+" (it ends again and again)")
			}
		}
		before = restarts
		now := time.Now()
		switch {
		case len(stopped) > 0:
			well = time.Time{}
		case well.IsZero():
			well = now
		}
		failed := len(stopped) > 0 && !slices.ContainsFunc(stopped, func(s string) bool { return !strings.HasSuffix(s, "(failed)") })
		if !well.IsZero() && now.Sub(well) >= while || failed || now.After(deadline) {
			slices.Sort(stopped)
			return stopped, nil
		}
		if !sleep.For(ctx, serviceLook) {
			return stopped, context.Cause(ctx)
		}
	}
}

func (t *tools) showServices(ctx context.Context, names []string) (string, error) {
	return t.read(ctx, append([]string{"systemctl", "show", "--no-pager", "-p", "Id,ActiveState,SubState,Result,BusName,TriggeredBy,Transient,LoadState,NRestarts"}, names...)...)
}

// stillFailing are those of the services that a report named that neither run again nor
// were put to rest by somebody.
func (t *tools) stillFailing(ctx context.Context, stopped []string) []string {
	if len(stopped) == 0 {
		return nil
	}
	names := make([]string, len(stopped))
	for i, s := range stopped {
		names[i], _, _ = strings.Cut(s, " ")
	}
	out, err := t.showServices(ctx, names)
	if err != nil {
		return stopped // nothing better is known
	}
	still, _ := parseServices(out)
	return slices.DeleteFunc(still, func(s string) bool { return strings.HasSuffix(s, "(dead)") })
}

// parseServices reads which services do not run. Those that are started when somebody
// needs them may end when nobody does, and one that was removed is missed by nobody.
func parseServices(out string) (stopped []string, restarts map[string]string) {
	restarts = map[string]string{}
	for block := range strings.SplitSeq(out, "\n\n") {
		s := map[string]string{}
		for line := range strings.Lines(block) {
			k, v, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
			s[k] = v
		}
		restarts[s["Id"]] = s["NRestarts"]
		idle := s["BusName"] != "" || s["TriggeredBy"] != "" || s["Transient"] == "yes" || s["LoadState"] == "not-found"
		switch {
		case s["Id"] == "" || s["ActiveState"] == "active":
		case s["ActiveState"] == "failed":
			stopped = append(stopped, fmt.Sprintf("%s (failed)", s["Id"]))
		case !idle || s["ActiveState"] != "inactive":
			stopped = append(stopped, fmt.Sprintf("%s (%s)", s["Id"], s["SubState"]))
		}
	}
	return stopped, restarts
}
