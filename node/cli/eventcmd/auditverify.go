package eventcmd

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator"
	"fleet/node/operator/audit"
)

func auditExport(env *cmdenv.Env, c *cli.Context) error {
	for _, f := range auditRejectedFlags() {
		if name := f.Names()[0]; c.IsSet(name) {
			return cmdenv.Usagef("an export cannot be filtered with --%s: leaving out lines would break the hash chain", name).
				WithHint("limit it with --since and --until, or use: fleet audit ls -o json")
		}
	}
	if _, err := auditPeriod(c, env.Now()); err != nil { // a usage error needs no connection
		return err
	}

	api, end, err := env.ConnectWithin(c)
	if err != nil {
		return err
	}
	defer end()

	// An age counts from fleet time, which is known only now.
	period, err := auditPeriod(c, env.FleetNow(api))
	if err != nil {
		return err
	}

	var report *audit.Report
	switch path := c.Args().First(); {
	case c.Args().Present() && path != "-":
		report, err = audit.ExportFile(c.Context, api, period, path)
	case env.OutTTY:
		report, err = audit.Export(c.Context, api, period, &display.EscapeWriter{W: env.Out})
	default:
		report, err = audit.Export(c.Context, api, period, env.Out)
	}
	if err != nil {
		return err
	}

	env.Say(fmt.Sprintf("exported %s of fleet %s, from %s to %s",
		display.Count(report.Lines, "line"), report.FleetId, audit.Date(report.From), audit.Date(report.To)))
	return reportAuditGaps(env, report)
}

func reportAuditGaps(env *cmdenv.Env, report *audit.Report) error {
	if len(report.Gaps) == 0 {
		return nil
	}
	env.WarningLines([]fleet.Warning{{
		Message: "the export lacks Seq " + audit.Ranges(report.Gaps) + ", which the voter did not have; the checkpoint declares this",
	}})
	return cmdenv.ExitError(cmdenv.ExitPart)
}

func auditVerify(env *cmdenv.Env, c *cli.Context) error {
	if c.Args().Present() {
		return auditVerifyFile(env, c, c.Args().First())
	}
	if opt.FleetID.IsSet(c) {
		return cmdenv.Usagef("--fleet-id requires FILE")
	}
	if cmdenv.TrustFloorOption.IsSet(c) {
		return cmdenv.Usagef("--trust-floor requires FILE")
	}

	api, end, err := env.ConnectWithin(c)
	if err != nil {
		return err
	}
	defer end()
	found, err := audit.VerifyVoters(c.Context, api)
	if err != nil {
		return err
	}

	intact := audit.VotersWith(found, fleet.AuditIntact)
	table := func(w io.Writer) { writeVoterAudits(w, found) }
	if err := env.Print(c, cmdenv.Result{Value: found, Names: intact, Table: table}); err != nil {
		return err
	}

	// Damage is an error. Only if there is none does Verdict warn about voters that were not checked.
	unverified, damageErr := audit.Verdict(found)
	env.WarningLines(unverified)
	if len(unverified) > 0 {
		return cmdenv.ExitError(cmdenv.ExitSome)
	}
	return damageErr
}

// writeVoterAudits writes the status of each voter's trail, followed by the problems.
func writeVoterAudits(w io.Writer, found *fleet.VerifyAuditResult) {
	t := display.NewTable("VOTER", "STATUS", "SEQ")
	for _, v := range found.Voters {
		lines := ""
		if v.First != 0 {
			lines = fleet.AuditRange{First: v.First, Last: found.Last}.String()
		}
		t.Add(v.Name, v.Status, lines)
	}
	t.Write(w)

	for _, v := range found.Voters {
		if v.Reason != "" {
			fmt.Fprintln(w, display.EscapeCell(v.Name+": "+v.Reason))
		}
		writeAuditProblems(w, v.Name+": ", v.Problems, v.MoreProblems)
	}
}

func writeAuditProblems(w io.Writer, prefix string, problems []fleet.AuditProblem, more int) {
	for _, p := range problems {
		if p.Line > 0 {
			p.File += fmt.Sprint(":", p.Line)
		}
		fmt.Fprintln(w, display.EscapeCell(prefix+p.File+": "+p.Message))
	}
	if more > 0 {
		fmt.Fprintln(w, display.EscapeCell(prefix+display.Count(more, "more problem")))
	}
}

// An auditAnchor is what the user knows about the fleet that must have signed an export.
//
// An export includes the list of keys that may sign it (trust.json), so valid signatures alone prove
// little. Two facts must come from elsewhere. The fleet ID rules out a fleet that a forger created;
// a report is Anchored if it matches. A trust floor is the oldest acceptable version of trust.json,
// and rules out the keys of former voters.
type auditAnchor struct {
	fleet  fleet.ID // empty if it is unknown
	source string   // where that ID came from, for messages

	required identity.TrustFloor // from --trust-floor; an export below it does not verify

	// credential is the floor in the user's credential. It rises over time, so genuine older exports
	// are below it. That causes at most a warning.
	credential identity.TrustFloor
}

// readAuditAnchor takes the fleet from --fleet-id, or else from the user's credential, if any.
func readAuditAnchor(env *cmdenv.Env, c *cli.Context) (anchor auditAnchor, err error) {
	if anchor.required, err = cmdenv.TrustFloor(c); err != nil {
		return anchor, err
	}

	if opt.FleetID.IsSet(c) {
		if anchor.fleet, err = audit.ParseFleet(opt.FleetID.Get(c)); err != nil {
			return anchor, cmdenv.Usagef("--fleet-id: %s", err)
		}
		anchor.source = "--fleet-id"
		return anchor, nil
	}

	cred, _, err := env.Credential(c)
	credentialRequested := cmdenv.Opt.Credential.IsSet(c) || cmdenv.Opt.Context.IsSet(c)
	if cmdenv.IsNoCredential(err) && !credentialRequested {
		// An auditor needs no credential, but the export is then not compared with a known fleet.
		if !anchor.required.IsZero() {
			return anchor, cmdenv.Usagef("--trust-floor requires --fleet-id or a credential")
		}
		return anchor, nil
	}
	if err != nil {
		return anchor, err
	}

	anchor.fleet = cred.Fleet
	anchor.source = "your credential"
	anchor.credential = cred.TrustFloor
	return anchor, nil
}

func auditVerifyFile(env *cmdenv.Env, c *cli.Context, path string) error {
	anchor, err := readAuditAnchor(env, c)
	if err != nil {
		return err
	}

	env.Sent = true // later errors concern the file and are not usage errors
	in := env.In
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		in = f
	}

	report, err := audit.Verify(in, anchor.fleet)
	if err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	report.RequireFloor(anchor.required)
	for i := range report.Problems {
		report.Problems[i].File = path
	}

	var intact []string
	if len(report.Problems) == 0 {
		intact = []string{path}
	}
	table := func(w io.Writer) { writeAuditReport(w, report, anchor) }
	if err := env.Print(c, cmdenv.Result{Value: report, Names: intact, Table: table}); err != nil {
		return err
	}
	return auditFileVerdict(env, path, report, anchor)
}

// writeAuditReport lists the problems of an export, or describes it if it has none.
func writeAuditReport(w io.Writer, report *audit.Report, anchor auditAnchor) {
	writeAuditProblems(w, "", report.Problems, report.MoreProblems)
	if len(report.Problems) > 0 {
		return
	}

	status := fleet.AuditIntact
	origin := "matches " + anchor.source
	if !report.Anchored {
		status = "consistent, but its origin is not verified"
		origin = "as the file claims"
	}
	var epoch string
	if report.Epoch != 0 {
		epoch = fmt.Sprint(report.Epoch)
	}

	display.WriteProperties(w,
		"status", status,
		"fleet", fmt.Sprintf("%s (%s)", report.FleetId, origin),
		"signed by", strings.Join(operator.Map(report.Signers, fleet.NodeID.String), ", "),
		"lines", fmt.Sprintf("%d (Seq %s)", report.Lines, report.Seq),
		"gaps", audit.Ranges(report.Gaps),
		"first", audit.Date(report.From),
		"last", audit.Date(report.To),
		"epoch", epoch)
}

// auditFileVerdict fails if an export has problems. Otherwise it warns about what is not proven.
func auditFileVerdict(env *cmdenv.Env, path string, report *audit.Report, anchor auditAnchor) error {
	if len(report.Problems) > 0 {
		hint := "do not rely on it; export the period again, and compare the two files"
		ofOtherFleet := anchor.fleet != "" && report.FleetId != "" && !report.Anchored
		if ofOtherFleet {
			hint = "the expected fleet is that of " + anchor.source + "; to check another fleet's export, pass its ID with --fleet-id"
		} else if report.UTF16 {
			hint = "the file is UTF-16, and PowerShell's > can change non-ASCII text; write it with: fleet audit export FILE"
		}
		return fleet.Errorf(fleet.Conflict, "%s does not verify", path).WithHint("%s", hint)
	}

	if !report.Anchored {
		env.WarningLines([]fleet.Warning{{
			Message: "anyone can create a fleet and sign an export; this one was not compared with a fleet that you know",
			Remedy:  "get the fleet ID from a source that you trust (\"fleet whoami\" shows it), and pass it with --fleet-id",
		}})
	}

	floor := cmp.Or(anchor.required, anchor.credential)
	if weakness := report.Weakness(floor); weakness != "" {
		env.WarningLines([]fleet.Warning{{
			Message: "a former key could have signed this export: " + weakness,
			Remedy:  "pass --trust-floor with the floor that \"fleet context show\" printed when the export was made",
		}})
	}
	return reportAuditGaps(env, report)
}
