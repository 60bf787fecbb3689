package cli

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/feature/patch"
	"fleet/node/feature/upgrade"
	"fleet/node/fleet"
	"fleet/node/lib/savedtext"
	"fleet/node/ssm"
)

// This file is the rollout of patches: the canaries by one command, all others by
// another. Who of those waits for whom the quorum decides (patch.Turns), so that it
// holds for commands that were typed too, and without this terminal.

const (
	// patchDelivery is how long after its turn a host may begin: one that is cut off by
	// a crash goes on by itself until then.
	patchDelivery = 10 * time.Minute

	canaryWatch = time.Minute // for which services of canaries must run
	maxHook     = 32 << 10    // bytes of each script before and after
)

// order plans the phases: as those of an upgrade, of the hosts that are meant.
func (p *patching) order() (upgrade.Plan, error) {
	u := &upgrading{env: p.env, c: p.c, api: p.api, meant: func(id fleet.NodeID) bool { return p.hosts[id] != nil }}
	choice, names, err := u.readChoice()
	if err != nil {
		return upgrade.Plan{}, err
	}
	plan, err := u.plan(choice, names)
	if err != nil {
		return plan, err
	}
	p.phases(plan)
	return plan, nil
}

func (p *patching) printPlan() error {
	if _, err := p.order(); err != nil {
		return err
	}
	return p.show(func(w io.Writer) {
		wanted := slices.DeleteFunc(p.patches(patch.Missing), func(m *missingPatch) bool { return m.Reason != "" })
		for _, m := range p.patches(patch.Failed) { // partly installed, with a newer version
			if slices.ContainsFunc(p.sorted(), func(h *patchHost) bool { return h.Name == m.hosts[0] && planned(h.Report, m.Patch) }) {
				wanted = append(wanted, m)
			}
		}
		on, with := map[string]bool{}, map[string][]string{}
		for _, m := range wanted {
			for _, name := range m.hosts {
				on[name] = true
			}
		}
		fmt.Fprintf(w, "%s would be brought up to date on %s\n", count(len(wanted), "package"), count(len(on), "host"))
		p.patchTable(w, wanted)
		for _, h := range p.sorted() {
			if h.Report == nil {
				continue
			}
			for _, name := range h.Report.With {
				with[name] = append(with[name], h.Name)
			}
		}
		for _, name := range slices.Sorted(maps.Keys(with)) {
			fmt.Fprintf(w, "%s  comes with them: %s\n", escapeCell(foldNames(with[name])), escapeCell(name))
		}
		p.hostTable(w, []string{"ACTION", "PACKAGE", "OLD", "NEW", "REASON"}, p.planRows)
	})
}

// planned reports whether a host's plan installs a patch.
func planned(r *patch.Report, one patch.Patch) bool {
	return r != nil && r.Plan != nil && slices.ContainsFunc(r.Plan.Steps, func(s patch.Step) bool { return s.Name == one.Name && s.To == one.Offered })
}

// planRows are a host's whole transaction, and the missing patches that it leaves out.
func (p *patching) planRows(r *patch.Report) (rows [][]string) {
	if r.Legacy() && p.c.String("reboot") != "never" {
		return [][]string{{"reboot", "", "", "", "possible: this older release does not plan reboots"}}
	}
	if r.Plan == nil {
		return nil
	}
	for _, s := range r.Plan.Steps {
		rows = append(rows, []string{s.Action, s.Name, s.From, s.To, firstOf(s.Reason, "patch")})
	}
	for _, why := range r.Plan.Reboot {
		rows = append(rows, []string{"reboot", "", "", "", why})
	}
	for _, one := range r.Of(patch.Missing, patch.Failed) {
		if slices.Contains(r.Plan.Repair, one.Name) {
			rows = append(rows, []string{"repair", one.Name, one.Version, "", cut(one.Reason, reasonWidth)})
		} else if one.Reason != "" && one.Reason != patch.Unlisted && !planned(r, one) {
			rows = append(rows, []string{"skip", one.Name, one.Version, one.Offered, cut(one.Reason, reasonWidth)})
		}
	}
	return rows
}

// patchScript reads a file of lines that travel with the command.
func patchScript(c *cli.Context, flag string) ([]string, error) {
	path := c.String(flag)
	if path == "" {
		return nil, nil
	}
	b, err := readCapped(path, maxHook)
	if err == nil {
		b, err = savedtext.Decode(b)
	}
	if err == nil {
		err = checkText(string(b))
	}
	if err == nil && len(strings.TrimSpace(string(b))) == 0 {
		err = errNoContent
	}
	if err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "--%s %s: %w", flag, path, err)
	}
	return strings.Split(strings.TrimRight(string(b), "\n"), "\n"), nil
}

func (e *env) patchInstall(c *cli.Context) error {
	watch, err := durationFlag(c, "watch")
	if err != nil || watch > 10*time.Minute {
		return usagef("--watch %s: up to 10m", c.String("watch"))
	}
	scripts := map[string][]string{}
	for flag, name := range map[string]string{"before": "Before", "after": "After"} {
		lines, err := patchScript(c, flag)
		if err != nil {
			return err
		}
		if lines != nil {
			scripts[name] = lines
		}
	}
	p, err := e.newPatching(c, false)
	if err != nil {
		return err
	}
	defer p.api.Close()
	params, err := p.parameters(patch.Install)
	if err != nil {
		return err
	}
	maps.Copy(params, scripts)
	plan, err := p.order()
	if err != nil {
		return err
	}
	if plan.Hosts() == 0 {
		return fleet.Errorf(fleet.Unavailable, "none of these hosts is online").WithHint("since when: fleet node ls")
	}
	if !c.Bool("yes") {
		if err := e.confirm(fmt.Sprintf("Install missing patches on %s?", count(plan.Hosts(), "host"))); err != nil {
			return err
		}
	}
	e.finishes()
	return p.finish(plan, p.roll(plan, params, watch))
}

// roll does the canaries, and then all others.
func (p *patching) roll(plan upgrade.Plan, params map[string][]string, watch time.Duration) error {
	var rest []upgrade.Host
	for _, phase := range plan.Phases {
		if phase.Name != upgrade.Canaries {
			rest = append(rest, phase.Hosts...)
			continue
		}
		own := watch
		if !p.c.IsSet("watch") {
			own = canaryWatch
		}
		if err := p.install(upgrade.Canaries, phase.Hosts, params, own, fleet.Unlimited, "0"); err != nil {
			return err
		}
		for _, h := range phase.Hosts {
			if p.hosts[h.ID].Status != "Success" {
				return &phaseError{upgrade.Canaries, p.hosts[h.ID].Name + ": " + firstOf(p.hosts[h.ID].Reason, p.hosts[h.ID].Status)}
			}
		}
	}
	if len(rest) == 0 {
		return nil
	}
	return p.install(upgrade.Rest, rest, params, watch, p.c.String("concurrency"), p.c.String("max-errors"))
}

// install patches some hosts by one command.
func (p *patching) install(phase string, hosts []upgrade.Host, params map[string][]string, watch time.Duration, concurrency, maxErrors string) error {
	params = maps.Clone(params) // what is bound to it is of these hosts
	params["WatchServices"] = []string{strconv.Itoa(int(watch / time.Second))}
	req := &ssm.SendCommandRequest{
		Parameters: params, TimeoutSeconds: int(patchDelivery / time.Second), Comment: "install missing patches: " + phase,
		MaxConcurrency: concurrency, MaxErrors: maxErrors,
	}
	nodes := slices.DeleteFunc(slices.Clone(p.nodes), func(n fleet.NodeView) bool {
		return !slices.ContainsFunc(hosts, func(h upgrade.Host) bool { return h.ID == n.InstanceId })
	})
	patchPace(req, len(nodes))
	fmt.Fprintf(p.err, "%s: %s\n", phase, escapeCell(foldNames(hostNames(hosts))))
	return p.run(nodes, req, func(h *patchHost) {
		mark := "ok"
		switch {
		case h.untouched():
			mark = "not begun"
		case h.Status != "Success":
			mark = p.paint(p.errTTY, red, h.Status) + ": " + escapeCell(firstOf(h.Reason, "no reason was given"))
		case h.unmatched():
			mark = "--only matches nothing here"
		case h.Report != nil && len(h.Report.Reboot) > 0:
			mark = "ok, needs a reboot"
		case h.Report != nil && h.Report.Rebooted:
			mark = "ok, rebooted"
		}
		fmt.Fprintf(p.err, "  %s  %s\n", escapeCell(h.Name), mark)
	})
}

// finish prints what came of it.
func (p *patching) finish(plan upgrade.Plan, err error) error {
	var stopped *phaseError
	if err != nil && !errors.As(err, &stopped) {
		return err
	}
	good, bad, untouched := 0, 0, 0
	for _, phase := range plan.Phases {
		for _, h := range phase.Hosts {
			switch at := p.hosts[h.ID]; {
			case at.Status == "Success" && at.unmatched():
			case at.Status == "Success":
				good++
			case at.untouched():
				untouched++
			default:
				bad++
			}
		}
	}
	// Whom nothing was done to is as it was.
	for id, h := range p.hosts {
		if h.Report == nil && h.untouched() {
			delete(p.hosts, id)
		}
	}
	text := fmt.Sprintf("%s patched", count(good, "host"))
	if bad > 0 {
		text += fmt.Sprintf(", %d failed", bad)
	}
	if untouched > 0 {
		text += fmt.Sprintf(", %d were not begun", untouched)
	}
	if len(plan.Away) > 0 {
		text += fmt.Sprintf(", %d are away", len(plan.Away))
	}
	fmt.Fprintln(p.err, text)
	if stopped != nil {
		fmt.Fprintln(p.err, escapeCell(stopped.Error()))
	}
	p.awaitIndex()
	if err := p.checkBaselines(false); err != nil {
		p.notes([]string{"patch groups were not checked: " + err.Error()})
	}
	if err := p.printStatus(); err != nil {
		return err
	}
	if p.matchedNothing() || bad+untouched+len(plan.Away) > 0 {
		fmt.Fprintln(p.err, "fix the cause and run the command again; it continues where it stopped")
		return exitError(ExitSome)
	}
	return nil
}

// unmatched reports whether no pattern of --only matches anything on the host.
func (h *patchHost) unmatched() bool {
	return h.Report != nil && len(h.Report.Only) > 0 && len(h.Report.Unmatched) == len(h.Report.Only)
}
