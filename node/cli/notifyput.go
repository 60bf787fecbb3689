package cli

import (
	"cmp"
	"errors"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/notifications"
	"fleet/node/spec/folder"
	"fleet/node/spec/notification"
	"fleet/node/spec/window"
	"fleet/raftfsm/entry"
)

func (e *env) notifyPutCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "put", ArgsUsage: "NAME", Usage: "create or replace a notification",
		Description: `Sends new events to one sink if they match a preset or the pattern, and if the owner may
read them. You become the owner, unless a service account owns the notification or you
name one with --owner. The flags replace the whole notification; --owner alone changes
only the owner. Events that are waiting go to the new sink.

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

A SECRET is the path of a secret parameter ("fleet param put /PATH --secret"), never the
value. --webhook, --slack, --s3-access-key and --proxy also accept one.

Examples:
  fleet notify put oncall --on failure --webhook https://alerts.example.com/fleet
  fleet notify put chat --on failure,host --slack /alerts/slack-url
  fleet notify put ops --on window --mail-to ops@example.com --mail-from fleet@example.com \
    --smtp smtp://mail.example.com:587 --smtp-user fleet --smtp-password /alerts/smtp
  fleet notify put siem --on audit --syslog tls://logs.example.com:6514 --ca ca.pem
  fleet notify put db --pattern '{"detail": {"host-names": [{"prefix": "db"}]}}' --slack /alerts/slack-url
  fleet notify put archive --s3 s3://logs/fleet --s3-output --s3-access-key /s3/id --s3-secret-key /s3/key
  fleet notify put --file oncall.yaml` + requestExits,
		Flags: flags(notificationFlags(), []cli.Flag{
			&cli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "read the notification from the YAML or JSON `FILE` (- for stdin); NAME is then optional"},
		}, ownerFlag(), outputFlag(), clientFlags()),
	}, 0, -1, e.notifyPut)
}

// notificationFlags define the content of a notification.
func notificationFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "on", Usage: "send the events of `PRESET`; repeatable or comma-separated"},
		&cli.StringFlag{Name: "lead", Usage: "send window-upcoming `DURATION` before a window opens, 1m to 30d (default 24h)"},
		&cli.StringFlag{Name: "pattern", Usage: "send events that match this EventBridge pattern, in `JSON`"},
		&cli.StringFlag{Name: "pattern-file", Usage: "read the pattern from the JSON or YAML `FILE`"},
		&cli.StringFlag{Name: "webhook", Usage: "post each event as JSON to `URL`"},
		&cli.StringFlag{Name: "signing-key", Usage: "sign webhook requests with the key in `SECRET`"},
		&cli.StringFlag{Name: "authorization", Usage: "send the value of `SECRET` as the webhook's Authorization header"},
		&cli.StringFlag{Name: "slack", Usage: "post digests to the Slack-compatible webhook whose URL is in `SECRET`"},
		&cli.StringSliceFlag{Name: "mail-to", Usage: "mail digests to `ADDRESS`; repeatable or comma-separated"},
		&cli.StringFlag{Name: "mail-from", Usage: "sender's `ADDRESS`"},
		&cli.StringFlag{Name: "smtp", Usage: "mail server `URL`: smtp://HOST:PORT (STARTTLS), smtps:// or smtp+insecure://"},
		&cli.StringFlag{Name: "smtp-user", Usage: "log in to the mail server as `USER`"},
		&cli.StringFlag{Name: "smtp-password", Usage: "log in with the password in `SECRET`"},
		&cli.StringFlag{Name: "syslog", Usage: "send each event to the syslog server `URL`: tls://HOST:PORT, tcp:// or udp://"},
		&cli.StringFlag{Name: "s3", Usage: "store events and output at `LOCATION`: s3://BUCKET/PREFIX"},
		&cli.StringFlag{Name: "s3-endpoint", Usage: "`URL` of an S3-compatible server (default: AWS)"},
		&cli.StringFlag{Name: "s3-region", Usage: "`REGION` of the bucket"},
		&cli.StringFlag{Name: "s3-access-key", Usage: "access key `ID`"},
		&cli.StringFlag{Name: "s3-secret-key", Usage: "use the secret access key in `SECRET`"},
		&cli.BoolFlag{Name: "s3-output", Usage: `store the output of all commands, not only of "fleet run --notify"`},
		&cli.BoolFlag{Name: "s3-recordings", Usage: "store encrypted session recordings"},
		&cli.StringFlag{Name: "ca", Usage: "trust the PEM certificates in `FILE` instead of the system's"},
		&cli.StringFlag{Name: "proxy", Usage: "connect through the HTTP proxy `URL`, or none (default: the leader's environment)"},
		&cli.StringFlag{Name: "description", Usage: "`TEXT` to store with the notification"},
	}
}

// flagOfNotificationField names the flag that sets each field.
var flagOfNotificationField = map[string]string{
	"On": "on", "Lead": "lead", "Pattern": "pattern", "Description": "description", "CA": "ca", "Proxy": "proxy",
	"Webhook.URL": "webhook", "Webhook.SigningKey": "signing-key", "Webhook.Authorization": "authorization", "Slack.URL": "slack", "Syslog.Server": "syslog",
	"Mail.To": "mail-to", "Mail.From": "mail-from", "Mail.Server": "smtp", "Mail.User": "smtp-user", "Mail.Password": "smtp-password",
	"S3.Location": "s3", "S3.Endpoint": "s3-endpoint", "S3.Region": "s3-region", "S3.AccessKey": "s3-access-key", "S3.SecretKey": "s3-secret-key",
}

// byNotificationFlag replaces the field that an error names with its flag.
func byNotificationFlag(err error) error { return byFieldFlag(flagOfNotificationField, err) }

func byFieldFlag(flagOf map[string]string, err error) error {
	field, ok := errors.AsType[*window.FieldError](err)
	switch {
	case !ok:
		return err
	case fleet.KindOf(err) == fleet.Invalid:
		return usagef("--%s: %s", flagOf[field.Field], field.Err).WithHint("%s", hintOf(err))
	}
	return window.In("--"+flagOf[field.Field], field.Err)
}

func (e *env) readNotification(c *cli.Context) (in putInput[fleet.Notification], err error) {
	line := putLine{noun: "notification", name: c.Args().First(), path: c.String("file")}
	if !c.IsSet("file") && slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(line.name)) {
		line.path, line.name = line.name, ""
	}
	defined := slices.ContainsFunc(notificationFlags(), func(f cli.Flag) bool { return c.IsSet(f.Names()[0]) })
	in.name, in.explain = line.name, func(err error) error { return err }
	switch {
	case c.NArg() > 1: // it may be the second word of a credential, so it is not repeated
		err = usagef("fleet notify put takes only one NAME").WithHint("quote values that contain spaces, and separate presets with commas")
	case line.path != "" && defined:
		err = usagef("%s defines the whole notification: only --owner can be added", line.path)
	case line.path != "":
		return readPutFile(e, line, func(content []byte) (in putInput[fleet.Notification], _ error) {
			f, err := folder.ParseNotificationFile(content)
			if err != nil {
				return in, err
			}
			return putInput[fleet.Notification]{name: f.Name, content: &f.Notification, owner: fleet.OperatorName(f.Owner)}, nil
		})
	case line.name == "":
		err = usagef("fleet notify put requires a NAME or --file FILE").WithHint("fleet notify put --help")
	case defined || !c.IsSet("owner"):
		in.explain = byNotificationFlag
		in.content, err = e.notificationOfFlags(c)
	}
	return in, err
}

func checkNotificationFlags(c *cli.Context) error {
	for _, f := range notificationFlags() {
		if text, ok := f.(*cli.StringFlag); ok && text.Name != "description" && c.IsSet(text.Name) && strings.TrimSpace(c.String(text.Name)) == "" {
			return usagef("--%s is empty", text.Name)
		}
	}
	switch sinks := slices.DeleteFunc([]string{"webhook", "slack", "mail-to", "syslog", "s3"}, func(name string) bool { return !c.IsSet(name) }); {
	case len(sinks) == 0:
		return usagef("specify a sink: --webhook, --slack, --mail-to, --syslog or --s3").WithHint("put replaces the whole notification")
	case len(sinks) > 1:
		return usagef("--%s cannot be used with --%s: a notification has one sink", sinks[0], sinks[1]).WithHint("create one notification for each sink")
	case c.IsSet("pattern") && c.IsSet("pattern-file"):
		return usagef("--pattern cannot be used with --pattern-file")
	}
	return checkTaskFlags(c, []flagGroup{
		{"signing-key authorization", "--webhook", c.IsSet("webhook")},
		{"mail-from smtp smtp-user smtp-password", "--mail-to", c.IsSet("mail-to")},
		{"s3-endpoint s3-region s3-access-key s3-secret-key s3-output s3-recordings", "--s3", c.IsSet("s3")},
	})
}

func (e *env) notificationOfFlags(c *cli.Context) (*fleet.Notification, error) {
	if err := checkNotificationFlags(c); err != nil {
		return nil, err
	}
	n := &fleet.Notification{Description: c.String("description"), On: c.StringSlice("on"), Lead: c.String("lead"), Proxy: c.String("proxy")}
	switch {
	case c.IsSet("webhook"):
		n.Webhook = &fleet.WebhookSink{URL: c.String("webhook"), SigningKey: c.String("signing-key"), Authorization: c.String("authorization")}
	case c.IsSet("slack"):
		n.Slack = &fleet.SlackSink{URL: c.String("slack")}
	case c.IsSet("mail-to"):
		n.Mail = &fleet.MailSink{Server: c.String("smtp"), From: c.String("mail-from"), To: c.StringSlice("mail-to"), User: c.String("smtp-user"), Password: c.String("smtp-password")}
	case c.IsSet("syslog"):
		n.Syslog = &fleet.SyslogSink{Server: c.String("syslog")}
	default:
		n.S3 = &fleet.S3Sink{
			Location: c.String("s3"), Endpoint: c.String("s3-endpoint"), Region: c.String("s3-region"), AccessKey: c.String("s3-access-key"),
			SecretKey: c.String("s3-secret-key"), Output: c.Bool("s3-output"), Recordings: c.Bool("s3-recordings"),
		}
	}
	pattern, ca := []byte(c.String("pattern")), []byte(nil)
	var err error
	if c.IsSet("ca") {
		_, ca, err = e.readDefinition(c.String("ca"))
	}
	if err == nil && c.IsSet("pattern-file") {
		_, pattern, err = e.readDefinition(c.String("pattern-file"))
	}
	if err != nil {
		return nil, err
	}
	if n.CA = string(ca); len(pattern) > 0 {
		n.Pattern, err = folder.ParsePattern(pattern)
	}
	if notification.Normalize(n); c.IsSet("on") && len(n.On) == 0 {
		return nil, usagef("--on is empty")
	}
	return n, byNotificationFlag(cmp.Or(window.In("Pattern", err), notification.Check(n)))
}

func (e *env) notifyPut(c *cli.Context) error {
	in, err := e.readNotification(c)
	if err != nil {
		return err
	}
	owner, err := ownerOption(c)
	if err := cmp.Or(err, window.CheckName(in.name)); err != nil {
		return err
	}
	return e.connected(func(c *cli.Context, api *client.Client) error {
		if in.content == nil {
			v, err := notifications.State(c.Context, api, in.name)
			if err != nil {
				return err
			}
			in.content = &v.Notification
		}
		done, err := notifications.Put(c.Context, api, in.name, in.content, cmp.Or(owner, in.owner))
		if err != nil {
			return in.explain(err)
		}
		var notes []string
		if v, err := notifications.State(c.Context, api, in.name); err == nil { // it is stored in any case
			notes = v.Notes
		}
		if !done.Unchanged {
			notes = slices.Concat(notes, notification.Notes(in.content), []string{"check the sink with: fleet notify test " + in.name})
		}
		defer e.notes(notes)
		return e.printPut(c, []definitions.PutResult{done}, func(string) string { return "sends to " + sinkText(in.content) })
	})(c)
}

// notifyOption reads --notify of "fleet run".
func notifyOption(c *cli.Context) (names []string, _ error) {
	for _, list := range c.StringSlice("notify") {
		for name := range strings.SplitSeq(list, ",") {
			name = strings.TrimSpace(name)
			if err := window.CheckName(name); err != nil {
				return nil, usagef("--notify: %s", err)
			}
			names = append(names, name)
		}
	}
	if names = slices.Compact(slices.Sorted(slices.Values(names))); len(names) > entry.MaxNotify {
		return nil, usagef("--notify takes at most %d notifications", entry.MaxNotify)
	}
	return names, nil
}
