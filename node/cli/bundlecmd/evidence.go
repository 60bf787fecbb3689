package bundlecmd

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/audit"
	"fleet/node/operator/bundles"
	"fleet/node/operator/patching"
	"fleet/node/operator/targets"
)

func evidenceCommands(env *cmdenv.Env) []*cli.Command {
	signer := func() cli.Flag { return opt.Signer.Define("trust signatures by `PUBLICKEY`; repeatable") }
	return []*cli.Command{
		env.Leaf(&cli.Command{
			Name: "evidence", ArgsUsage: "DIR", Usage: "write signed patch, CVE, hardening and audit records, and the next request",
			Description: `Writes the records to a new folder in DIR, and prints its path. Unlike a request, evidence
contains the names of hosts and operators. It requires the Read permission for the whole
fleet. To read it, use "fleet bundle report".

It also writes a request for all hosts to DIR/request-FLEET.json, for the next "fleet bundle
create". If that fails or leaves out hosts, it only warns; see "fleet bundle request".

Example:
  fleet bundle evidence /media/disk --key room.key --since 30d` + cmdenv.RequestExits,
			Flags: cmdenv.Flags([]cli.Flag{
				keyFlag(), opt.Since.Define("include audit lines and package changes since `WHEN`: 2026-11-30 or 30d (default: all)"),
				opt.MaxAge.Define("treat a patch scan that is older than `DURATION` as unknown"),
				opt.WithArf.Define("copy OpenSCAP's ARF report of each hardening scan from its host; about 20 MB each"),
				opt.NoRequest.Define("do not write the next request, which runs a command on every host"),
			}, cmdenv.ClientFlags()),
		}, cmdenv.OneArg, cmdenv.Connected(bundleEvidence)),
		env.Leaf(&cli.Command{
			Name: "verify", ArgsUsage: "DIR", Usage: "verify a bundle or evidence, without a fleet",
			Description: "Checks the signature and every file of the bundle and of any evidence in DIR.\n\nExample:\n  fleet bundle verify /media/disk --signer \"$(cat carrier.pub)\"" + localExits,
			Flags:       []cli.Flag{signer()},
		}, cmdenv.OneArg, bundleVerify),
		env.Leaf(&cli.Command{
			Name: "report", ArgsUsage: "DIR...", Usage: "verify and summarize the evidence of one or more fleets",
			Description: `Uses the newest evidence of each air-gapped fleet, or "room". A host is compliant if it is
patch compliant and passes all rules. The table lists only hosts that are non-compliant
or unknown; CSV, JSON and YAML include all hosts.

Example:
  fleet bundle report east west --signer "$(cat east.pub)" --signer "$(cat west.pub)" -o csv

Exit codes: 0 success, 1 evidence failed verification, 2 with --strict, some hosts are
not compliant or unknown, 64 usage error`,
			Flags: []cli.Flag{
				signer(), opt.Strict.Define("exit with 2 unless all hosts are compliant"),
				cmdenv.Opt.Output.Default(cmdenv.FormTable).Define("output `FORM`: table, csv, json, yaml or name (default table)", "o"),
			},
		}, cmdenv.MinArgs(1), cmdenv.WithFormatCheck(bundleReport)),
	}
}

func bundleEvidence(env *cmdenv.Env, c *cli.Context, api *client.Client) (err error) {
	o := bundles.EvidenceOptions{Now: env.Now(), MaxAge: patching.MaxAge{Text: opt.MaxAge.Get(c)}}
	o.WithARF, o.Dial = opt.WithArf.Get(c), env.Dial
	o.Period, err = audit.ParsePeriod(opt.Since.Get(c), "", o.Now)
	if err != nil {
		return err
	}
	o.MaxAge.Duration, err = opt.MaxAge.Duration(c)
	if err != nil {
		return err
	}
	o.Key, err = signingKey(env, c)
	if err != nil {
		return err
	}

	f, notes, err := bundles.WriteEvidence(c.Context, api, c.Args().First(), o)
	if err != nil {
		return err
	}
	warn(env, notes)
	if _, err := fmt.Fprintln(env.Out, display.EscapeCell(f.Dir)); err != nil {
		return err
	}
	if opt.NoRequest.Get(c) {
		return nil
	}

	// The exit code is that of the evidence, which an auditor can write without running any command.
	if err := writeNextRequest(env, c, api); err != nil {
		env.Say("warning: cannot write the next request: " + err.Error())
		env.Say("any request on the disk is outdated; write a new one with: fleet bundle request")
	}
	return nil
}

func writeNextRequest(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	request, err := collectFrom(env, c, api, targets.Selector{All: true})
	if err != nil {
		return err
	}
	path, err := bundles.SaveRequest(c.Args().First(), api.FleetName(), request.Request)
	if err != nil {
		return err
	}

	env.Say("wrote the next request to " + path)
	describeRequest(env, request)
	if len(request.LeftOut) > 0 {
		env.Say("the next bundle may lack updates for the hosts that were left out; if you can bring them back, repeat this command")
	}
	return nil
}

func signers(c *cli.Context) (keys []string, _ error) {
	for _, text := range opt.Signer.Get(c) {
		key, err := parsePublicKey(text)
		if err != nil {
			return nil, err
		}
		keys = append(keys, key)
	}
	return keys, nil
}

func bundleVerify(env *cmdenv.Env, c *cli.Context) error {
	keys, err := signers(c)
	if err != nil {
		return err
	}

	evidence := bundles.FindEvidence(c.Args().First())
	bundle, err := bundles.Open(c.Args().First(), bundles.KindBundle)
	switch {
	case fleet.KindOf(err) == fleet.NotFound && len(evidence) > 0:
		// The directory has only evidence.
	case err != nil:
		return err
	default:
		if err := verifyFolder(env, c, bundle, keys); err != nil {
			return err
		}
		fmt.Fprintf(env.Out, "%s: intact bundle of %s\n", display.EscapeCell(bundle.Dir), bundle.Created.Format(time.RFC3339))
	}

	for _, dir := range evidence {
		room, err := bundles.ReadEvidence(c.Context, dir, keys)
		if err != nil {
			return err
		}
		warn(env, room.Notes)
		line := fmt.Sprintf("%s: intact evidence of %s, %s", dir, room.Name, room.Collected.Format(time.RFC3339))
		fmt.Fprintln(env.Out, display.EscapeCell(line))
	}
	return nil
}

// verifyFolder checks that one of keys signed a bundle, and that its files are intact.
func verifyFolder(env *cmdenv.Env, c *cli.Context, bundle *bundles.Folder, keys []string) error {
	show, done := env.Progress()
	defer done()

	if err := bundle.CheckSigner(keys, bundles.SignerHint); err != nil {
		return err
	}
	return bundle.Verify(c.Context, show)
}

func bundleReport(env *cmdenv.Env, c *cli.Context) error {
	keys, err := signers(c)
	if err != nil {
		return err
	}

	var rooms []*bundles.Room
	for _, arg := range c.Args().Slice() {
		dirs := bundles.FindEvidence(arg)
		if len(dirs) == 0 {
			return fleet.Errorf(fleet.NotFound, "%s has no evidence", arg).
				WithHint("in the air-gapped fleet, run: fleet bundle evidence DIR --key FILE")
		}
		for _, dir := range dirs {
			room, err := bundles.ReadEvidence(c.Context, dir, keys)
			if err != nil {
				return err
			}
			rooms = append(rooms, room)
		}
	}

	rooms = bundles.Newest(rooms)
	for _, room := range rooms {
		warn(env, operator.Map(room.Notes, func(text string) string { return room.Name + ": " + text }))
	}

	if cmdenv.Opt.Output.Get(c) == cmdenv.FormCSV {
		err = cmdenv.WriteRows(env.Out, reportRows(rooms))
	} else {
		names := operator.Map(rooms, func(r *bundles.Room) string { return r.Name })
		table := func(w io.Writer) { writeReportTables(w, rooms) }
		err = env.Print(c, cmdenv.Result{Value: map[string]any{"Rooms": rooms}, Names: names, Table: table})
	}
	if err != nil {
		return err
	}

	// Scripts parse the tables' columns, so this summary goes to stderr.
	for _, room := range rooms {
		env.Say(room.Name + ": " + cveText(room.CVEs))
	}

	hasFindings := func(r *bundles.Room) bool { return r.Count(patching.Compliant) < len(r.Hosts) }
	if opt.Strict.Get(c) && slices.ContainsFunc(rooms, hasFindings) {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return nil
}

// cveText summarizes a room's vulnerabilities. counts can be nil.
func cveText(counts *bundles.CVECounts) string {
	if counts == nil {
		return "CVEs are unknown, because the evidence lacks them"
	}

	parts := []string{fmt.Sprintf("found %s (%d fixable, %d known to be exploited)",
		display.Count(counts.Open, "CVE"), counts.Fixable, counts.Exploited)}
	if counts.UnknownHosts > 0 {
		parts = append(parts, "CVEs are unknown for "+display.Count(counts.UnknownHosts, "host"))
	}
	parts = append(parts, counts.Warnings...)
	return strings.Join(parts, "; ")
}

func reportRows(rooms []*bundles.Room) [][]string {
	rows := [][]string{{
		"room", "fleet_id", "collected",
		"host", "host_id", "status", "patches", "missing", "snapshot", "snapshot_created",
		"rules_broken", "rules_unknown", "reason",
	}}
	for _, r := range rooms {
		for _, h := range r.Hosts {
			var missing, name, created string
			if h.Patches != patching.Unknown {
				missing = strconv.Itoa(h.Missing)
			}
			if h.Snapshot != nil {
				name = h.Snapshot.Name
				created = h.Snapshot.Created.Format(time.RFC3339)
			}
			rows = append(rows, []string{
				r.Name, string(r.Fleet), r.Collected.Format(time.RFC3339),
				h.Name, string(h.InstanceId), h.Status, h.Patches, missing, name, created,
				strings.Join(h.Broken, " "), strings.Join(h.Unknown, " "), h.Reason,
			})
		}
	}
	return rows
}

func writeReportTables(w io.Writer, rooms []*bundles.Room) {
	sums := display.NewTable("ROOM", "COLLECTED", "HOSTS", "COMPLIANT", "NON-COMPLIANT",
		"UNKNOWN", "OLDEST SNAPSHOT", "CHANGES", "AUDIT LINES")
	hosts := display.NewTable("ROOM", "HOST", "STATUS", "FINDINGS")
	for _, r := range rooms {
		for _, h := range r.Hosts {
			if h.Status != patching.Compliant {
				hosts.Add(r.Name, h.Name, h.Status, findingsText(h))
			}
		}

		count := func(status string) string { return strconv.Itoa(r.Count(status)) }
		sums.Add(r.Name, r.Collected.Format(time.DateOnly), strconv.Itoa(len(r.Hosts)),
			count(patching.Compliant), count(patching.NonCompliant), count(patching.Unknown),
			oldestSnapshot(r), strconv.Itoa(r.Changes), strconv.Itoa(r.AuditLines))
	}

	sums.Write(w)
	display.WriteTables(w, hosts)
}

// oldestSnapshot returns the date of the oldest snapshot that a host of the room uses, or "".
func oldestSnapshot(r *bundles.Room) string {
	oldest := ""
	for _, h := range r.Hosts {
		if h.Snapshot == nil {
			continue
		}
		date := h.Snapshot.Created.Format(time.DateOnly)
		if oldest == "" || date < oldest {
			oldest = date
		}
	}
	return oldest
}

func patchCountsText(h bundles.RoomHost) string {
	var counts []string
	if h.Missing > 0 {
		counts = append(counts, fmt.Sprint(h.Missing, " missing"))
	}
	if h.PendingReboot > 0 {
		counts = append(counts, fmt.Sprint(h.PendingReboot, " awaiting a reboot"))
	}
	if h.Rejected > 0 {
		counts = append(counts, fmt.Sprint(h.Rejected, " installed but rejected"))
	}
	return strings.Join(counts, ", ")
}

// findingsText lists the reasons why a host is not compliant.
func findingsText(h bundles.RoomHost) string {
	var findings []string
	if h.Patches != patching.Compliant {
		findings = append(findings, "patches: "+display.JoinNonEmpty("; ", patchCountsText(h), h.Reason))
	}
	for _, rule := range h.Broken {
		findings = append(findings, "violates "+rule)
	}
	for _, rule := range h.Unknown {
		findings = append(findings, "no result for "+rule)
	}
	return strings.Join(findings, "; ")
}
