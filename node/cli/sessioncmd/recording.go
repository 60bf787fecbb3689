package sessioncmd

import (
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/agekeys"
	"fleet/node/operator/definitions"
	"fleet/node/operator/sessions"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/recording"
)

// A recording policy selects the hosts that record their sessions, and lists the public keys of the
// auditors, who can decrypt the recordings. Each host reports which policies it applies, so a
// policy is stored before it is confirmed to be in effect.

// recordingWait is how long put waits for hosts to confirm a policy.
const recordingWait = 5 * time.Second

func recordingCommand(env *cmdenv.Env) *cli.Command {
	put := env.Leaf(&cli.Command{
		Name: "put", ArgsUsage: "NAME", Usage: "create or replace a recording policy",
		Description: `Records new sessions on the selected hosts, including hosts that join or get the
labels later. Open sessions are not affected. A host encrypts its recordings to the
auditors of all its policies and of its own fleet.yaml.

Waits up to 5 seconds for hosts to confirm, and prints how many have. Requires the
DefineRecordingPolicy permission.

` + defverbs.EditHelp + `

Examples:
  fleet session recording put everywhere --all --new-key auditor.key
  fleet session recording put prod --label env=prod --auditor age1... --syslog` + cmdenv.RequestExits,
		Flags: cmdenv.Flags([]cli.Flag{
			cmdenv.Opt.All.Define("record on all hosts"),
			cmdenv.Opt.Label.Define("record on hosts with the label `KEY=VALUE`; KEY=A,B matches either, KEY!=VALUE negates; if repeated, all must match", "l"),
			opt.Auditor.Define("encrypt recordings to the age public `KEY`; comma-separated or repeated, up to 8"),
			opt.NewKey.Define("add an auditor and write their private key to `FILE`; a key that is already there is reused"),
			opt.Syslog.Define("also send unencrypted transcripts to each host's syslog"),
		}, defverbs.EditFlags(), cmdenv.OutputFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.OneArg, recordingPut)

	ls := env.Leaf(&cli.Command{
		Name: "ls", Aliases: []string{"list"}, Usage: "list recording policies",
		Description: "Examples:\n  fleet session recording ls\n  fleet session recording ls -o json" + cmdenv.RequestExits, Flags: cmdenv.ReadFlags(),
	}, cmdenv.NoArgs, cmdenv.Connected(recordingLs))

	show := env.Leaf(&cli.Command{
		Name: "show", Aliases: []string{"get"}, ArgsUsage: "NAME", Usage: "show a recording policy and how many hosts apply it",
		Description: "Example:\n  fleet session recording show prod" + cmdenv.RequestExits, Flags: cmdenv.ReadFlags(),
	}, cmdenv.OneArg, cmdenv.Connected(recordingShow))

	status := env.Leaf(&cli.Command{
		Name: "status", ArgsUsage: "[NODE...]", Usage: "show which hosts record sessions, and why",
		Description: `Shows what each host has reported. SOURCE lists the policies in effect, and "(host)"
if the host's own fleet.yaml has auditors.

  recording         new sessions are recorded
  off               they are not
  pending           the host is online, but has not confirmed a change yet
  refusing          the host requires recording and has no auditors
  needs an upgrade  the agent ignores recording policies
  unknown           the host is offline and has not confirmed, or has no report

Examples:
  fleet session recording status
  fleet session recording status web1 -o json` + cmdenv.RequestExits, Flags: cmdenv.ReadFlags(),
	}, cmdenv.AnyArgs, cmdenv.Connected(recordingStatus))

	rm := env.Leaf(&cli.Command{
		Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete recording policies",
		Description: `Hosts keep recording if another policy or their own fleet.yaml says so. Existing
recordings and open sessions are not affected.

Example:
  fleet session recording rm prod` + cmdenv.RequestExits, Flags: cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.MinArgs(1), cmdenv.Connected(func(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
		return defverbs.DefinitionRm(env, c, api, &defverbs.Noun{Type: fleet.RecordingPolicyType})
	}))

	return &cli.Command{
		Name: "recording", Usage: "turn on session recording, and see where it is in effect",
		Subcommands: []*cli.Command{put, ls, show, status, rm},
	}
}

// applyRecordingFlags is defverbs.Edit.Apply. The key of --new-key is added later.
func applyRecordingFlags(c *cli.Context, p *fleet.RecordingPolicy) error {
	labels, without, err := cmdenv.LabelFilters(c)
	if err != nil {
		return err
	}
	if flagdef.AnySet(c, cmdenv.Opt.All, cmdenv.Opt.Label) {
		p.All = cmdenv.Opt.All.Get(c)
	}
	if p.All {
		p.Labels, p.Without = nil, nil
	}
	p.Labels = defverbs.MergeLabels(p.Labels, labels)
	p.Without = defverbs.MergeLabels(p.Without, without)

	opt.Syslog.Update(c, &p.Syslog)
	replacesAuditors := opt.NewKey.IsSet(c) && !defverbs.Opt.Merge.Get(c)
	if opt.Auditor.IsSet(c) || replacesAuditors {
		p.Auditors = operator.SplitCommas(opt.Auditor.Get(c))
	}

	switch hasLabels := len(p.Labels)+len(p.Without) > 0; {
	case p.All == hasLabels:
		return cmdenv.Usagef("specify either --all or --label KEY=VALUE")
	case !opt.NewKey.IsSet(c) && len(p.Auditors) == 0:
		return cmdenv.Usagef("specify who can replay the recordings").WithHint("use --new-key FILE to create a key, or --auditor age1...")
	}
	return nil
}

func recordingPut(env *cmdenv.Env, c *cli.Context) error {
	edit := defverbs.Edit[fleet.RecordingPolicy]{Apply: func(p *fleet.RecordingPolicy) error { return applyRecordingFlags(c, p) }}
	if err := edit.Check(c); err != nil {
		return err
	}

	return env.WithClient(c, func(api *client.Client) error {
		name := c.Args().First()
		p, err := edit.OfDefinition(env, c, api, fleet.RecordingPolicyType, name, recording.Parse)
		if err != nil {
			return err
		}
		done, err := sessions.PutRecordingPolicy(c.Context, api, name, *p, auditorKeyMaker(env, c, opt.NewKey.Get(c)))
		if err != nil {
			return err
		}
		return awaitAndPrintPolicy(env, c, api, done)
	})
}

// awaitAndPrintPolicy waits for hosts to confirm a policy, and prints its version and their status.
// The policy is already stored, so a failure to read the status does not fail the command.
func awaitAndPrintPolicy(env *cmdenv.Env, c *cli.Context, api *client.Client, done definitions.PutResult) error {
	hosts, statusErr := sessions.AwaitRecording(c.Context, api, done.Name, recordingWait)
	result := struct {
		definitions.PutResult
		Hosts []sessions.HostRecording `json:"Hosts"` // null if unknown
	}{done, hosts}

	table := func(w io.Writer) {
		unchanged := ""
		if done.Unchanged {
			unchanged = ", unchanged"
		}
		summary := display.EscapeCell(recordingSummary(hosts, statusErr))
		fmt.Fprintf(w, "%s version %d%s\n%s\n", done.Name, done.Version, unchanged, summary)
	}
	return env.Print(c, cmdenv.Result{Value: result, Names: []string{done.Name}, Table: table})
}

// auditorKeyMaker returns the function that creates an auditor's key in path and returns its
// public key, or nil if path is empty. A dry run writes no file.
func auditorKeyMaker(env *cmdenv.Env, c *cli.Context, path string) func() (string, error) {
	if path == "" {
		return nil
	}
	if cmdenv.Opt.DryRun.Get(c) {
		return agekeys.ThrowawayRecipient
	}
	return func() (string, error) {
		key, created, err := agekeys.GenerateKey(path, env.Now())
		if created {
			env.Say(path + " decrypts the recordings: store it safely, not on a fleet host")
		}
		return key, err
	}
}

// recordingSummary counts hosts by status, and names those that need attention.
func recordingSummary(hosts []sessions.HostRecording, statusErr error) string {
	switch {
	case statusErr != nil:
		return "the status of the hosts is unknown: " + statusErr.Error()
	case len(hosts) == 0:
		return "no hosts match"
	}

	names := map[string][]string{}
	for _, h := range hosts {
		names[h.Status] = append(names[h.Status], h.Name)
	}

	var parts []string
	for _, status := range sessions.RecordingStatuses {
		if len(names[status]) > 0 {
			parts = append(parts, recordingCountText(status, names[status]))
		}
	}
	return display.Count(len(hosts), "host") + ": " + strings.Join(parts, ", ")
}

// recordingCountText describes the hosts with one status, as in "5 recording" or "1 pending (web1)".
func recordingCountText(status string, names []string) string {
	const hostListWidth = 60

	text := fmt.Sprintf("%d %s", len(names), status)
	if len(names) > 1 {
		text = strings.Replace(text, "needs", "need", 1) // "2 need an upgrade"
	}
	needsAttention := status != sessions.RecordingOn && status != sessions.RecordingOff
	if needsAttention {
		text += " (" + display.CutWidth(nodeset.Fold(names), hostListWidth) + ")"
	}
	return text
}

// recordedHosts describes the hosts that a policy selects, as in "env=prod,test role!=db" or "all".
func recordedHosts(p *fleet.RecordingPolicy) string {
	var words []string
	for _, f := range p.Labels {
		word := f.Key
		if len(f.Values) > 0 {
			word += "=" + strings.Join(f.Values, ",")
		}
		words = append(words, word)
	}
	for _, f := range p.Without {
		values := strings.Join(f.Values, ",")
		words = append(words, f.Key+"!="+cmdenv.FirstOf(values, "*"))
	}
	return cmdenv.FirstOf(strings.Join(words, " "), "all")
}

func onOrOff(on bool) string {
	if on {
		return "on"
	}
	return "off"
}

func recordingLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := sessions.RecordingPolicies(c.Context, api)
	if err != nil {
		return err
	}

	t := display.NewTable("NAME", "VERSION", "HOSTS", "AUDITORS", "SYSLOG", "CHANGED", "BY")
	for _, p := range all {
		t.Add(p.Name, fmt.Sprint(p.Version), recordedHosts(&p.RecordingPolicy), fmt.Sprint(len(p.Auditors)),
			onOrOff(p.Syslog), display.Date(p.Modified), string(p.Operator))
	}
	names := operator.Map(all, func(p *sessions.RecordingPolicy) string { return p.Name })
	return env.Print(c, cmdenv.Result{Value: map[string]any{"Policies": all}, Names: names, Table: t.Write})
}

func recordingShow(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	p, err := sessions.FindRecordingPolicy(c.Context, api, c.Args().First())
	if err != nil {
		return err
	}
	return env.Print(c, cmdenv.Result{Value: p, Names: []string{p.Name}, Table: func(w io.Writer) {
		hosts, statusErr := sessions.RecordingStatus(c.Context, api, fleet.DescribeNodesRequest{}, p.Name)
		display.WriteProperties(w,
			"name", p.Name,
			"version", fmt.Sprint(p.Version),
			"hosts", recordedHosts(&p.RecordingPolicy),
			"auditors", strings.Join(p.Auditors, " "),
			"syslog", onOrOff(p.Syslog),
			"changed", display.Date(p.Modified),
			"by", string(p.Operator),
			"status", recordingSummary(hosts, statusErr))
	}})
}

func recordingStatus(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	const anyPolicy = ""
	hosts, err := sessions.RecordingStatus(c.Context, api, fleet.DescribeNodesRequest{Nodes: c.Args().Slice()}, anyPolicy)
	if err != nil {
		return err
	}

	names := operator.Map(hosts, func(h sessions.HostRecording) string { return string(h.InstanceId) })
	return env.Print(c, cmdenv.Result{Value: map[string]any{"Hosts": hosts}, Names: names, Table: func(w io.Writer) {
		t := display.NewTable("HOST", "STATUS", "SOURCE", "SYSLOG", "REASON")
		for _, h := range hosts {
			source, syslog := recordingSettingCells(h)
			t.Add(h.Name, h.Status, source, syslog, h.Reason)
		}
		t.Write(w)
		env.Say(display.EscapeCell(recordingSummary(hosts, nil)))
	}})
}

// recordingSettingCells returns a host's SOURCE and SYSLOG, which are empty if they are not known.
func recordingSettingCells(h sessions.HostRecording) (source, syslog string) {
	if h.Status == sessions.RecordingUnknown || h.Status == sessions.RecordingNeedsUpgrade {
		return "", ""
	}

	var sources []string
	if h.HostAuditors {
		sources = []string{"(host)"}
	}
	sources = append(sources, h.Policies...)
	return strings.Join(sources, ","), onOrOff(h.Syslog)
}
