package eventcmd

import (
	"cmp"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net/url"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/defverbs"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/notifications"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
	"fleet/node/spec/notification"
)

// A notification selects some of the fleet's events, and sends them to one destination, which is
// called its sink: a webhook, a chat, a mail or syslog server, or an S3 bucket.

// allNotifications is the name for which Client.Notifications returns every notification.
const allNotifications = ""

// NotifyCommand returns "fleet notify".
func NotifyCommand(env *cmdenv.Env) *cli.Command {
	env.Offer(cmdenv.StoredNames(fleet.NotificationType), "--notify")
	env.Offer(cmdenv.OneOf(fleet.FramingOctets, fleet.FramingNewline), "--syslog-framing")
	env.Offer(cmdenv.StoredNames(definition.Parameter), "notify SECRET")
	env.Offer(cmdenv.CommaList(cmdenv.OneOf(notification.PresetNames()...)), "PRESET")

	return &cli.Command{
		Name: "notify", Aliases: []string{"notification", "notifications"}, Category: cmdenv.CategoryNouns, Usage: "send events to webhooks, chat, mail, syslog and S3",
		Subcommands: []*cli.Command{
			cmdenv.Interruptible(notifyPutCommand(env)),
			env.Leaf(&cli.Command{
				Name: "ls", Aliases: []string{"list"}, Usage: "list notifications and the status of their sinks",
				Description: `  ok        the last delivery succeeded
  idle      no event has been sent yet; check the sink with "fleet notify test"
  failing   a message is being retried, and later ones wait
  dropping  the last message was dropped, at least for one recipient
  blocked   nothing is sent, for example because a secret or the owner was removed

Example:
  fleet notify ls` + cmdenv.RequestExits, Flags: cmdenv.ReadFlags(),
			}, cmdenv.NoArgs, cmdenv.Connected(notifyLs)),
			env.Leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "NAME", Usage: "show a notification with its recent failures",
				Description: `Lists the periods in which the sink failed, and the messages that were dropped, with the
lines of the audit trail that they concern.

Examples:
  fleet notify show oncall
  fleet notify show oncall --content > oncall.yaml` + cmdenv.RequestExits,
				Flags: append(cmdenv.ReadFlags(), defverbs.Opt.Content.Define(`print the notification as a file for "fleet notify put"`)),
			}, cmdenv.OneArg, defverbs.ForNames(notifyShow)),
			env.Leaf(&cli.Command{
				Name: "test", ArgsUsage: "NAME", Usage: "send a test event to a notification's sink",
				Description: `Every voter sends one test event, whatever the notification selects, and does not retry.
If the sink accepts them, waiting messages are retried at once. Teams and syslog do not
confirm delivery, so check that the event arrived.

Example:
  fleet notify test oncall

Exit codes: 0 the sink accepted every event, 1 the sink, a voter or the request failed,
3 no quorum, 4 permission denied, 64 usage error`,
				Flags: cmdenv.Flags(cmdenv.OutputFlag(), cmdenv.ClientFlags()),
			}, cmdenv.OneArg, defverbs.ForNames(notifyTest)),
			env.Leaf(&cli.Command{
				Name: "rm", Aliases: []string{"delete"}, ArgsUsage: "NAME...", Usage: "delete notifications",
				Description: "Events that are waiting are not sent.\n\nExample:\n  fleet notify rm oncall" + cmdenv.RequestExits,
				Flags:       cmdenv.Flags(cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
			}, cmdenv.MinArgs(1), defverbs.ForNames(notifyRm)),
		},
	}
}

func notifyLs(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	all, err := api.Notifications(c.Context, allNotifications)
	if err != nil {
		return err
	}

	// A newer release may have stored fields that the list silently omits. Warn about those notifications.
	if err := definitions.InspectAll(c.Context, api, fleet.NotificationType); err != nil {
		return err
	}

	t := display.NewTable("NAME", "STATUS", "SENT", "LAST", "ON", "SINK")
	var problems []fleet.Warning
	for i := range all {
		v := &all[i]
		status, reason := deliveryStatus(v)
		t.Add(v.Name, status, fmt.Sprint(v.Sent), display.Ago(env.Now(), v.LastSent),
			selectedEvents(&v.Notification), sinkText(&v.Notification))
		if reason != "" {
			problems = append(problems, fleet.Warning{
				Message: fmt.Sprintf("notification %s: %s", v.Name, reason),
				Remedy:  "fleet notify show " + v.Name,
			})
		}
	}

	names := operator.Map(all, func(v fleet.NotificationView) string { return v.Name })
	printErr := env.Print(c, cmdenv.Result{Value: fleet.DescribeNotificationsResult{Notifications: all}, Names: names, Table: t.Write})
	env.WarningLines(problems)
	return printErr
}

// deliveryStatus returns the status of a sink, and the reason if it needs attention.
func deliveryStatus(v *fleet.NotificationView) (status, reason string) {
	switch {
	case v.Problem != "":
		return "blocked", v.Problem
	case v.Error != "":
		return "failing since " + display.Date(v.FailingSince), v.Error
	case droppedLastMessage(v):
		return "dropping since " + display.Date(v.Failures[0].Since), v.Failures[0].Error
	case v.Sent == 0:
		return "idle", ""
	}
	return "ok", ""
}

// droppedLastMessage reports whether the newest failure, which is the first in v.Failures, dropped
// a message, and no message has been delivered since.
func droppedLastMessage(v *fleet.NotificationView) bool {
	if len(v.Failures) == 0 {
		return false
	}
	newest := v.Failures[0]
	return newest.Dropped && newest.Until >= v.LastSent
}

// selectedEvents summarizes which events a notification sends, such as "failure,host,(pattern)".
func selectedEvents(n *fleet.Notification) string {
	text := strings.Join(n.On, ",")
	if n.Pattern != "" {
		text += ",(pattern)"
	}
	return strings.TrimPrefix(text, ",")
}

// sinkText names a sink. It omits a URL's path, which is often a credential. If the whole URL is
// stored in a secret parameter, it shows the name of that parameter.
func sinkText(n *fleet.Notification) string {
	host := func(text string) string {
		if u, err := url.Parse(text); err == nil && u.Host != "" {
			return u.Scheme + "://" + u.Host
		}
		return notification.SecretName(text)
	}

	switch {
	case n.Webhook != nil:
		return "webhook " + host(n.Webhook.URL)
	case n.Slack != nil:
		return "slack " + host(n.Slack.URL)
	case n.Teams != nil:
		return "teams " + host(n.Teams.URL)
	case n.Mail != nil:
		return "mail " + strings.Join(n.Mail.To, ", ")
	case n.Syslog != nil:
		return "syslog " + n.Syslog.Server
	case n.S3 != nil:
		return n.S3.Location
	}
	return ""
}

func notifyShow(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	v, err := notifications.State(c.Context, api, c.Args().First())
	if err != nil {
		return err
	}

	// If a newer release stored this notification, v lacks the fields that this client does not know.
	// Find detects that from the stored definition. Its other errors do not prevent showing v.
	if _, err := definitions.Find(c.Context, api, fleet.NotificationType, v.Name); fleet.NewerObject.In(err) {
		return err
	}

	if defverbs.Opt.Content.Get(c) {
		file := &folder.NotificationFile{Name: v.Name, Notification: v.Notification}
		_, err := env.Out.Write(file.Format())
		return err
	}
	return env.Print(c, cmdenv.Result{Value: v, Names: []string{v.Name}, Table: func(w io.Writer) { writeNotification(w, v) }})
}

func writeNotification(w io.Writer, v *fleet.NotificationView) {
	rows := []string{
		"notification", fmt.Sprintf("%s, version %d", v.Name, v.Version),
		"description", v.Description,
		"owner", string(v.Owner),
		"on", strings.Join(v.On, ", "),
		"lead", v.Lead,
		"pattern", v.Pattern,
		"sink", sinkText(&v.Notification),
	}
	rows = append(rows, sinkProperties(&v.Notification)...)

	if v.CA != "" {
		certificates := strings.Count(v.CA, "-----BEGIN")
		rows = append(rows, "CA", display.Count(certificates, "certificate"))
	}
	rows = append(rows, "client cert", certificateText(v.ClientCert), "client key", v.ClientKey, "proxy", v.Proxy)

	status, reason := deliveryStatus(v)
	rows = append(rows, "status", status, "error", reason)
	if v.Backlog > 0 {
		rows = append(rows, "waiting", display.Count(int(v.Backlog), "audit line")+", not all of which match")
	}
	if v.Sent > 0 {
		sent := fmt.Sprintf("%s, most recently at %s", display.Count(int(v.Sent), "event"), display.Date(v.LastSent))
		rows = append(rows, "sent", sent)
	}

	display.WriteProperties(w, rows...)
	writeDeliveryFailures(w, v)
}

// sinkProperties returns alternating labels and values for the settings of a notification's sink.
// Passwords and secret keys are references to secret parameters, so they are safe to print.
func sinkProperties(n *fleet.Notification) []string {
	switch {
	case n.Webhook != nil:
		return []string{"signing key", cmp.Or(n.Webhook.SigningKey, "none"), "authorization", n.Webhook.Authorization}
	case n.Mail != nil:
		return []string{"server", n.Mail.Server, "from", n.Mail.From, "user", n.Mail.User, "password", n.Mail.Password}
	case n.Syslog != nil:
		return []string{"framing", n.Syslog.Framing}
	case n.S3 != nil:
		return s3Properties(n.S3)
	}
	return nil
}

func s3Properties(sink *fleet.S3Sink) []string {
	rows := []string{"endpoint", sink.Endpoint, "region", sink.Region, "access key", sink.AccessKey, "secret key", sink.SecretKey}
	if sink.Output {
		rows = append(rows, "output", "of all commands")
	}
	if sink.Recordings {
		rows = append(rows, "recordings", "of all recorded sessions")
	}
	if sink.Inventory {
		rows = append(rows, "inventory", "of the hosts that its owner can read")
	}
	return rows
}

func writeDeliveryFailures(w io.Writer, v *fleet.NotificationView) {
	if len(v.Failures) == 0 {
		return
	}

	t := display.NewTable("SINCE", "UNTIL", "RESULT", "ATTEMPTS", "LINES", "ERROR")
	for _, f := range v.Failures {
		outcome := "recovered"
		if f.Dropped {
			outcome = "dropped"
		}
		lines := fmt.Sprint(f.FirstSeq)
		if f.LastSeq > f.FirstSeq {
			lines += fmt.Sprint("-", f.LastSeq)
		}
		t.Add(display.Date(f.Since), display.Date(f.Until), outcome, fmt.Sprint(f.Attempts), lines, f.Error)
	}
	fmt.Fprintln(w)
	t.Write(w)
}

// certificateText describes the first certificate of a PEM chain, or returns "".
func certificateText(chain string) string {
	if block, _ := pem.Decode([]byte(chain)); block != nil {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil {
			return fmt.Sprintf("%s, valid until %s", cmp.Or(c.Subject.String(), "no subject"), c.NotAfter.Format(time.DateOnly))
		}
	}
	return ""
}

func notifyTest(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	name := c.Args().First()
	sent, err := api.TestNotification(c.Context, name)
	if err != nil {
		return err
	}
	printErr := env.Print(c, cmdenv.Result{Value: sent, Names: []string{sent.EventId}, Table: func(w io.Writer) {
		fmt.Fprintln(w, display.EscapeCell(fmt.Sprintf("%s sent test event %s to %s", sent.Voter, sent.EventId, name)))
	}})
	if len(sent.OtherVoters) > 0 {
		env.Notes([]string{"the sink also accepted a test event from " + strings.Join(sent.OtherVoters, ", ")})
	}
	env.Notes(sent.Notes)
	return printErr
}

func notifyRm(env *cmdenv.Env, c *cli.Context, api *client.Client) error {
	// Names that were already deleted get a note, even if another name fails.
	alreadyDeleted, err := definitions.Remove(c.Context, api, fleet.NotificationType, c.Args().Slice())
	for _, notFound := range alreadyDeleted {
		_ = env.IgnoreNotFound(notFound) // called only to print the note
	}
	return err
}
