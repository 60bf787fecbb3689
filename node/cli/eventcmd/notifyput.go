package eventcmd

import (
	"cmp"
	"path/filepath"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/flagdef"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/notifications"
	"fleet/node/spec/folder"
	"fleet/node/spec/notification"
	"fleet/node/spec/window"
)

func notifyPutCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "put", ArgsUsage: "NAME", Usage: "create or replace a notification",
		Description: `Sends new events to one sink if they match a preset or the pattern, and if the owner may
read them. You become the owner, unless a service account owns the notification or you
name one with --owner. --owner alone changes only the owner. Events that are waiting go
to the new sink.

` + defverbs.EditHelp + `

Presets for --on:
  failure                                   whatever needs attention
  command, window, association, parameter   their changes
  compliance, host, warning, session        their changes
  patch-report                              the report of each patch run
  window-upcoming                           a notice before each scheduled run of a window
  runbook, step                             the runs of runbooks, or each of their steps
  approval                                  requests that wait, and the end of those for leases
  invocation                                a command's result on each host
  findings                                  compliance in Security Hub's format
  audit, denial                             audit records, or only those of denials
  all                                       all but invocation, step, findings, audit and window-upcoming
  heartbeat                                 alone, with --webhook: one request a minute while there is a quorum

A SECRET is the path of a secret parameter ("fleet param put /PATH --secret"), never the
value. --webhook, --slack, --teams, --s3-access-key and --proxy also accept one.

Examples:
  fleet notify put oncall --on failure --webhook https://alerts.example.com/fleet
  fleet notify put chat --on failure,host --slack /alerts/slack-url
  fleet notify put ops --on window --mail-to ops@example.com --mail-from fleet@example.com \
    --smtp smtp://mail.example.com:587 --smtp-user fleet --smtp-password /alerts/smtp
  fleet notify put siem --on audit --syslog tls://logs.example.com:6514 --ca ca.pem
  fleet notify put db --pattern '{"detail": {"host-names": [{"prefix": "db"}]}}' --slack /alerts/slack-url
  fleet notify put archive --s3 s3://logs/fleet --s3-output --s3-access-key /s3/id --s3-secret-key /s3/key
  fleet notify put --file oncall.yaml` + cmdenv.RequestExits,
		Flags: cmdenv.Flags(notificationFlags(), []cli.Flag{
			opt.File.Define("read the notification from the YAML or JSON `FILE` (- for stdin); NAME is then optional", "f"),
		}, defverbs.EditFlags(), cmdenv.OwnerFlag(), cmdenv.OutputFlag(), cmdenv.ClientFlags()),
	}, cmdenv.AnyArgs, notifyPut)
}

// notificationFlags define the content of a notification.
func notificationFlags() []cli.Flag {
	return []cli.Flag{
		opt.On.Define("send the events of `PRESET`; repeatable or comma-separated"),
		opt.Lead.Define("send window-upcoming `DURATION` before a window opens, 1m to 30d (default 24h)"),
		opt.Pattern.Define("send events that match this EventBridge pattern, in `JSON`"),
		opt.PatternFile.Define("read the pattern from the JSON or YAML `FILE`"),
		opt.Webhook.Define("post each event as JSON to `URL`"),
		opt.SigningKey.Define("sign webhook requests with the key in `SECRET`"),
		opt.Authorization.Define("send the value of `SECRET` as the webhook's Authorization header"),
		opt.Slack.Define("post digests to the Slack-compatible webhook whose URL is in `SECRET`"),
		opt.Teams.Define("post digests to the Microsoft Teams workflow whose URL is in `SECRET`"),
		opt.MailTo.Define("mail digests to `ADDRESS`; repeatable or comma-separated"),
		opt.MailFrom.Define("sender's `ADDRESS`"),
		opt.SMTP.Define("mail server `URL`: smtp://HOST:PORT (STARTTLS), smtps:// or smtp+insecure://"),
		opt.SMTPUser.Define("log in to the mail server as `USER`"),
		opt.SMTPPassword.Define("log in with the password in `SECRET`"),
		opt.Syslog.Define("send each event to the syslog server `URL`: tls://HOST:PORT, tcp:// or udp://"),
		opt.SyslogFraming.Define("separate syslog messages by `METHOD`: octet-counting (default) or newline"),
		opt.S3.Define("store events and output at `LOCATION`: s3://BUCKET/PREFIX"),
		opt.S3Endpoint.Define("`URL` of an S3-compatible server (default: AWS)"),
		opt.S3Region.Define("`REGION` of the bucket"),
		opt.S3AccessKey.Define("access key `ID`"),
		opt.S3SecretKey.Define("use the secret access key in `SECRET`"),
		opt.S3Output.Define(`store the output of all commands, not only of "fleet run --notify"`),
		opt.S3Recordings.Define("store encrypted session recordings"),
		opt.S3Inventory.Define("keep a copy of each host's inventory"),
		opt.CA.Define("trust the PEM certificates in `FILE` instead of the system's"),
		opt.ClientCert.Define("present the PEM certificate in `FILE` to the webhook or syslog server"),
		opt.ClientKey.Define("use the client certificate's private key in `SECRET`"),
		opt.Proxy.Define("connect through the HTTP proxy `URL`, or none (default: the leader's environment)"),
		opt.Description.Define("`TEXT` to store with the notification"),
	}
}

// flagOfNotificationField names the flag that sets each field.
var flagOfNotificationField = map[string]string{
	"On":          "on",
	"Lead":        "lead",
	"Pattern":     "pattern",
	"Description": "description",
	"CA":          "ca",
	"Proxy":       "proxy",
	"ClientCert":  "client-cert",
	"ClientKey":   "client-key",

	"Webhook.URL":           "webhook",
	"Webhook.SigningKey":    "signing-key",
	"Webhook.Authorization": "authorization",
	"Slack.URL":             "slack",
	"Teams.URL":             "teams",
	"Syslog.Server":         "syslog",
	"Syslog.Framing":        "syslog-framing",

	"Mail.To":       "mail-to",
	"Mail.From":     "mail-from",
	"Mail.Server":   "smtp",
	"Mail.User":     "smtp-user",
	"Mail.Password": "smtp-password",

	"S3.Location":  "s3",
	"S3.Endpoint":  "s3-endpoint",
	"S3.Region":    "s3-region",
	"S3.AccessKey": "s3-access-key",
	"S3.SecretKey": "s3-secret-key",
}

// byNotificationFlag replaces the field that an error names with its flag.
func byNotificationFlag(err error) error { return defverbs.ByFieldFlag(flagOfNotificationField, err) }

// readNotification reads a notification from a file or from flags.
func readNotification(env *cmdenv.Env, c *cli.Context) (in defverbs.PutInput[fleet.Notification], err error) {
	line := defverbs.PutLine{Noun: "notification", Name: c.Args().First(), Path: opt.File.Get(c)}
	namesFile := slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(line.Name))
	if namesFile && !opt.File.IsSet(c) {
		line.Path, line.Name = line.Name, ""
	}
	defined := slices.ContainsFunc(notificationFlags(), func(f cli.Flag) bool { return c.IsSet(f.Names()[0]) })

	switch {
	case c.NArg() > 1: // do not print the extra argument: it may be part of an unquoted credential
		return in, cmdenv.Usagef("fleet notify put takes only one NAME").
			WithHint("quote values that contain spaces, and separate presets with commas")
	case line.Path != "" && defined:
		return in, cmdenv.Usagef("%s defines the whole notification: only --owner can be added", line.Path)
	case line.Path != "":
		return defverbs.ReadPutFile(env, c, line, parseNotificationFile)
	case line.Name == "":
		return in, cmdenv.Usagef("fleet notify put requires a NAME or --file FILE").WithHint("fleet notify put --help")
	}

	in.Name = line.Name
	if cmdenv.Opt.Owner.IsSet(c) && !defined {
		// Only the owner changes, so there is no content, and no flag to attribute an error to.
		in.Explain = func(err error) error { return err }
		return in, nil
	}

	files, err := readNotificationFiles(env, c)
	if err != nil {
		return in, err
	}
	apply := func(n *fleet.Notification) error { return applyNotificationFlags(c, files, n) }
	return defverbs.FromFlags(c, line.Name, apply, byNotificationFlag)
}

func parseNotificationFile(content []byte) (in defverbs.PutInput[fleet.Notification], _ error) {
	f, err := folder.ParseNotificationFile(content)
	if err != nil {
		return in, err
	}
	return defverbs.PutInput[fleet.Notification]{Name: f.Name, Content: &f.Notification, Owner: fleet.OperatorName(f.Owner)}, nil
}

// selectSink gives n an empty sink if the flags name one of another type.
func selectSink(c *cli.Context, n *fleet.Notification) error {
	sinks := flagdef.Names(opt.Webhook, opt.Slack, opt.Teams, opt.MailTo, opt.Syslog, opt.S3)
	sinks = slices.DeleteFunc(sinks, func(name string) bool { return !c.IsSet(name) })
	hasSink := n.Webhook != nil || n.Slack != nil || n.Teams != nil || n.Mail != nil || n.Syslog != nil || n.S3 != nil
	switch {
	case len(sinks) == 0 && hasSink:
		return nil
	case len(sinks) == 0:
		return cmdenv.Usagef("specify a sink: --webhook, --slack, --teams, --mail-to, --syslog or --s3").
			WithHint("to change a stored notification, add --merge")
	case len(sinks) > 1:
		return cmdenv.Usagef("--%s cannot be used with --%s: a notification has one sink", sinks[0], sinks[1]).
			WithHint("create one notification for each sink")
	}

	n.Webhook = sinkIf(opt.Webhook.IsSet(c), n.Webhook)
	n.Slack = sinkIf(opt.Slack.IsSet(c), n.Slack)
	n.Teams = sinkIf(opt.Teams.IsSet(c), n.Teams)
	n.Mail = sinkIf(opt.MailTo.IsSet(c), n.Mail)
	n.Syslog = sinkIf(opt.Syslog.IsSet(c), n.Syslog)
	n.S3 = sinkIf(opt.S3.IsSet(c), n.S3)
	return nil
}

func sinkIf[T any](selected bool, stored *T) *T {
	if !selected {
		return nil
	}
	return cmp.Or(stored, new(T))
}

// applySinkFlags changes the sink of n.
func applySinkFlags(c *cli.Context, n *fleet.Notification) error {
	if err := selectSink(c, n); err != nil {
		return err
	}

	switch {
	case n.Webhook != nil:
		opt.Webhook.Update(c, &n.Webhook.URL)
		opt.SigningKey.Update(c, &n.Webhook.SigningKey)
		opt.Authorization.Update(c, &n.Webhook.Authorization)
	case n.Slack != nil:
		opt.Slack.Update(c, &n.Slack.URL)
	case n.Teams != nil:
		opt.Teams.Update(c, &n.Teams.URL)
	case n.Mail != nil:
		opt.SMTP.Update(c, &n.Mail.Server)
		opt.MailFrom.Update(c, &n.Mail.From)
		opt.MailTo.Update(c, &n.Mail.To)
		opt.SMTPUser.Update(c, &n.Mail.User)
		opt.SMTPPassword.Update(c, &n.Mail.Password)
	case n.Syslog != nil:
		opt.Syslog.Update(c, &n.Syslog.Server)
		opt.SyslogFraming.Update(c, &n.Syslog.Framing)
	default:
		opt.S3.Update(c, &n.S3.Location)
		opt.S3Endpoint.Update(c, &n.S3.Endpoint)
		opt.S3Region.Update(c, &n.S3.Region)
		opt.S3AccessKey.Update(c, &n.S3.AccessKey)
		opt.S3SecretKey.Update(c, &n.S3.SecretKey)
		opt.S3Output.Update(c, &n.S3.Output)
		opt.S3Recordings.Update(c, &n.S3.Recordings)
		opt.S3Inventory.Update(c, &n.S3.Inventory)
	}

	return defverbs.CheckTaskFlags(c, []defverbs.FlagGroup{
		defverbs.Require("--webhook", n.Webhook != nil, opt.SigningKey, opt.Authorization),
		defverbs.Require("--mail-to", n.Mail != nil, opt.MailFrom, opt.SMTP, opt.SMTPUser, opt.SMTPPassword),
		defverbs.Require("--syslog", n.Syslog != nil, opt.SyslogFraming),
		defverbs.Require("--s3", n.S3 != nil,
			opt.S3Endpoint, opt.S3Region, opt.S3AccessKey, opt.S3SecretKey, opt.S3Output, opt.S3Recordings, opt.S3Inventory),
	})
}

// notificationFiles has the content of each file that a flag names.
type notificationFiles map[flagdef.String]string

func readNotificationFiles(env *cmdenv.Env, c *cli.Context) (notificationFiles, error) {
	if opt.Pattern.IsSet(c) && opt.PatternFile.IsSet(c) {
		return nil, cmdenv.Usagef("--pattern cannot be used with --pattern-file")
	}

	files := notificationFiles{}
	for _, flag := range []flagdef.String{opt.CA, opt.ClientCert, opt.PatternFile} {
		if !flag.IsSet(c) {
			continue
		}
		_, content, err := env.ReadDefinition(flag.Get(c))
		if err != nil {
			return nil, err
		}
		files[flag] = string(content)
	}
	return files, nil
}

func applyNotificationFlags(c *cli.Context, files notificationFiles, n *fleet.Notification) error {
	if err := applySinkFlags(c, n); err != nil {
		return err
	}
	opt.Description.Update(c, &n.Description)
	opt.On.Update(c, &n.On)
	opt.Lead.Update(c, &n.Lead)
	opt.Proxy.Update(c, &n.Proxy)
	opt.ClientKey.Update(c, &n.ClientKey)
	n.CA = cmp.Or(files[opt.CA], n.CA)
	n.ClientCert = cmp.Or(files[opt.ClientCert], n.ClientCert)

	// An empty --on is reported before an invalid pattern, but shows only after Normalize.
	var patternErr error
	if pattern := cmp.Or(files[opt.PatternFile], opt.Pattern.Get(c)); pattern != "" {
		n.Pattern, patternErr = folder.ParsePattern([]byte(pattern))
	}
	notification.Normalize(n)
	if opt.On.IsSet(c) && len(n.On) == 0 {
		return cmdenv.Usagef("--on is empty")
	}
	if patternErr != nil {
		return byNotificationFlag(window.InField("Pattern", patternErr))
	}
	return byNotificationFlag(notification.Check(n))
}

func notifyPut(env *cmdenv.Env, c *cli.Context) error {
	in, err := readNotification(env, c)
	if err != nil {
		return err
	}
	owner, err := cmdenv.OwnerOption(c)
	if err != nil {
		return err
	}
	if err := window.CheckName(in.Name); err != nil {
		return err
	}

	return env.WithClient(c, func(api *client.Client) error {
		if in.Content, err = in.Result(env, c, api, fleet.NotificationType, notification.Parse, nil); err != nil {
			return err
		}
		if in.Content == nil {
			// Only the owner changes, so the current content is stored again.
			v, err := notifications.State(c.Context, api, in.Name)
			if err != nil {
				return err
			}
			in.Content = &v.Notification
		}
		done, err := notifications.Put(c.Context, api, in.Name, in.Content, cmp.Or(owner, in.Owner))
		if err != nil {
			return in.Explain(err)
		}

		var notes []string
		if v, err := notifications.State(c.Context, api, in.Name); err == nil { // best effort: the notification is already stored
			notes = v.Notes
		}
		if !done.Unchanged {
			notes = slices.Concat(notes, notification.Notes(in.Content), []string{"check the sink with: fleet notify test " + in.Name})
		}

		sendsTo := func(string) string { return "sends to " + sinkText(in.Content) }
		printErr := defverbs.PrintPut(env, c, []definitions.PutResult{done}, sendsTo)
		env.Notes(notes)
		return printErr
	})
}
