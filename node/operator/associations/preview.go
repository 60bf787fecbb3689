package associations

// This file asks hosts what an association would change, with a dry run of its document.
//
// A preview is for a folder of definitions that has not been applied yet. The dry run carries the
// folder's documents, but hosts still see the labels and grants that the fleet has now, and the
// template function param still reads stored parameters. If the folder changes one of those, a
// host's answer may be wrong, and is reported as NotChecked.

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/hosttemplate"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/association"
	"fleet/node/spec/policy"
	"fleet/node/ssm"
)

// Verdict is the result of a dry run on one host.
type Verdict string

// Values of Verdict.
const (
	NoChange    Verdict = "NoChange"    // all steps were checked, and none would change the host
	WouldChange Verdict = "WouldChange" // all steps were checked
	NotChecked  Verdict = "NotChecked"  // the effect of some or all steps is unknown
	CheckFailed Verdict = "Failed"
)

// A Preview is what one association would change on one host.
type Preview struct {
	Association string       `json:"Association"`
	Host        string       `json:"Host"`
	InstanceId  fleet.NodeID `json:"InstanceId"`
	Status      Verdict      `json:"Status"`
	Changes     []string     `json:"Changes,omitempty"`
	Diff        string       `json:"Diff,omitempty"`       // of files; the host has masked its secrets
	NotChecked  []string     `json:"NotChecked,omitempty"` // what is unknown, and why
	Error       string       `json:"Error,omitempty"`
}

// votersPatience is how long a preview waits for voters that have stopped answering.
const votersPatience = 5 * time.Minute

// Planned is how a Linter's store differs from the fleet.
type Planned struct {
	Unstored   func(ssm.Use) bool // see run.DryRun
	Parameters []string           // the names of those that would be stored or removed
	Grants     []string           // the paths of those that would be stored
	Relabels   bool               // labels of hosts change, which can affect any association
}

// Preview returns a result for each host of the added associations, and of the stored ones that use
// something planned. starting is called before each association.
func (l *Linter) Preview(ctx context.Context, planned Planned, starting func(name string, hosts int)) ([]Preview, error) {
	if _, err := l.nodes(); err != nil {
		return nil, err
	}
	l.load()
	if l.loadErr != nil {
		return nil, l.loadErr
	}

	previews := []Preview{}
	for _, name := range slices.Sorted(maps.Keys(l.all)) {
		d := l.all[name]
		if d == nil {
			continue // removing an association undoes nothing
		}
		if !d.needsPreview(planned) {
			continue
		}

		starting(name, len(d.hosts()))
		previews = append(previews, d.preview(ctx, planned)...)
		if err := ctx.Err(); err != nil {
			return nil, err
		}
	}
	return previews, nil
}

// needsPreview reports whether applying the folder may change what the association does.
func (d *Draft) needsPreview(planned Planned) bool {
	inFolder := d.file.Path != ""
	inputsUnknown := d.err != nil // its document could not be inspected
	if inFolder || inputsUnknown || planned.Relabels {
		return true
	}
	return slices.ContainsFunc(d.uses, planned.Unstored) || slices.ContainsFunc(planned.Parameters, d.mayRead)
}

// preview returns a result for each of the association's hosts, even if the dry run fails.
func (d *Draft) preview(ctx context.Context, planned Planned) (previews []Preview) {
	// After an error, the answers so far still count. The error is reported for the other hosts.
	answers, runErr := d.dryRun(ctx, planned.Unstored)

	for _, host := range d.hosts() {
		p, answered := answers[host.InstanceId]
		switch {
		case answered:
			p = d.markIfUnreliable(p, planned)
		case isOffline(host):
			p = notChecked("the host is offline")
		case runErr != nil:
			p = notChecked(runErr.Error())
		default:
			p = notChecked("the host did not answer")
		}

		p.Association = d.name
		p.Host = host.Name
		p.InstanceId = host.InstanceId
		previews = append(previews, p)
	}
	return previews
}

// markIfUnreliable returns a host's answer, as NotChecked if it may depend on a planned change that
// the host could not see.
func (d *Draft) markIfUnreliable(p Preview, planned Planned) Preview {
	succeeded := p.Status != CheckFailed
	staleRead := slices.IndexFunc(planned.Parameters, d.mayRead)

	var reason string
	switch {
	case succeeded && staleRead >= 0:
		reason = "the change of " + planned.Parameters[staleRead] + ", which a template can read with param"
	case d.namesPlannedSecret(p.Error, planned.Grants):
		reason = "the folder's grant is not stored yet: " + p.Error
		p.Error = ""
	case succeeded && planned.Relabels:
		reason = "the change of labels, which a template can read"
	default:
		return p
	}

	p.Status = NotChecked
	p.NotChecked = append(p.NotChecked, reason)
	return p
}

// namesPlannedSecret reports whether a host's error is about a secret below one of the planned
// grants. Hosts have only the stored grants, so the step may succeed once the plan is applied.
func (d *Draft) namesPlannedSecret(failure string, grants []string) bool {
	for _, secret := range d.secrets {
		planned := slices.ContainsFunc(grants, func(path string) bool { return fleet.Covers(path, secret) })
		if planned && strings.Contains(failure, "no grant lets this host read "+secret) {
			return true
		}
	}
	return false
}

// mayRead reports whether one of the association's templates can pass a name to the function param.
// If a template computes the name, d.reads has only its constant start, followed by AnySuffix.
func (d *Draft) mayRead(parameter string) bool {
	parameter = strings.TrimPrefix(parameter, "/") // optional in a top-level name
	for _, read := range d.reads {
		start, computed := strings.CutSuffix(strings.TrimPrefix(read, "/"), hosttemplate.AnySuffix)
		if parameter == start || (computed && strings.HasPrefix(parameter, start)) {
			return true
		}
	}
	return false
}

// dryRun runs the association on its online hosts. With an error, it returns the answers so far.
func (d *Draft) dryRun(ctx context.Context, unstored func(ssm.Use) bool) (map[fleet.NodeID]Preview, error) {
	online := slices.DeleteFunc(slices.Clone(d.hosts()), isOffline)
	switch {
	case d.a.Script != "":
		return nil, errors.New("the script has no check mode")
	case d.a.Runbook != "":
		return nil, errors.New("a runbook has no check mode")
	case d.a.Patch != "" || d.patches:
		// Voters would treat the command as a patch run.
		return nil, errors.New("patching has its own preview: fleet patch scan")
	case len(online) == 0:
		return nil, errors.New("no host is online")
	}

	api := d.linter.api
	command, err := run.DryRun(d.linter.store, &association.Rollout(d.a).Tasks[0], unstored, "dry run for fleet diff --hosts")
	if err != nil {
		return nil, err
	}
	sent, err := command.On(online).Send(ctx, api)
	if err != nil {
		return nil, explainRejection(ctx, api, command, &online[0], err)
	}

	answers := map[fleet.NodeID]Preview{}
	id := fleet.CommandID(sent.CommandId)
	ignoreUnread := func(string, error) {} // previewOf sees that the stream is still truncated
	err = run.Wait(ctx, api, fleet.WatchCommandRequest{CommandId: id, Output: true}, votersPatience, func(i *fleet.InvocationEvent) error {
		whole, err := run.Whole(ctx, api, id, *i, ignoreUnread)
		if err != nil {
			return err
		}
		answers[i.InstanceId] = previewOf(&whole)
		return nil
	})
	return answers, err
}

// explainRejection rewords the voters' rejection of a dry run. A dry run is a command with the
// reserved parameter DryRunOnly, and an error about that name would mean nothing to the user.
func explainRejection(ctx context.Context, api *client.Client, command *run.Command, host *fleet.NodeView, rejection error) error {
	if fleet.KindOf(rejection) != fleet.Denied {
		return rejection
	}

	// Only a local decision tells which parameter a denial is about.
	access, err := targets.AccessOf(ctx, api)
	if err == nil && policy.DeniesParameter(access.Check(command.Permission(), host), document.DryRunOnly) {
		return errors.New("a role that is limited to certain documents does not allow dry runs")
	}
	return rejection
}

func isOffline(n fleet.NodeView) bool { return n.PingStatus == fleet.PingConnectionLost }

func notChecked(reason string) Preview {
	return Preview{Status: NotChecked, NotChecked: []string{reason}}
}

// previewOf reads a host's answer. It keeps only reports and diffs, because the rest of a script's
// output can contain secrets.
func previewOf(i *fleet.InvocationEvent) (p Preview) {
	if i.Code() == fleet.HostTooOld {
		return notChecked("the host needs an upgrade")
	}
	// A host counts as online for a while after it has gone.
	if slices.Contains([]fleet.ReasonCode{fleet.HostNotReached, fleet.HostOffline, fleet.HostAbandoned}, i.Code()) {
		return notChecked("the host did not answer")
	}
	if i.Code() == fleet.HostNotAttempted {
		return notChecked("fleet was busy or had no leader")
	}

	for line := range strings.Lines(run.Text(i.Stdout)) {
		if change, ok := strings.CutPrefix(line, fleet.WouldChangePrefix); ok {
			p.Changes = append(p.Changes, strings.TrimSpace(change))
		} else if step, ok := strings.CutPrefix(line, document.NotCheckedPrefix); ok {
			p.NotChecked = append(p.NotChecked, strings.TrimSpace(step))
		}
	}
	p.Diff = strings.Join(fileDiff.FindAllString(run.Text(i.Stderr), -1), "")
	if i.Stdout.Truncated || i.Stderr.Truncated || i.OutputError != "" {
		p.NotChecked = append(p.NotChecked, "a part of the host's report is missing")
	}

	switch {
	case i.Status != "Success":
		p.Status = CheckFailed
		p.Error = cmp.Or(i.Reason, i.StatusDetails)
	case len(p.NotChecked) > 0:
		p.Status = NotChecked
	case len(p.Changes) > 0:
		p.Status = WouldChange
	default:
		p.Status = NoChange
	}
	return p
}
