// Package eventcmd has the commands for the audit trail, events and notifications.
package eventcmd

import "fleet/node/cli/kit"

// opt has the flags of this package.
var opt = kit.Bind[struct {
	S3Output, S3Recordings kit.Bool

	Limit kit.Int

	Host, MailTo, On kit.List

	Authorization, CA, ClientCert, ClientKey, Description, File, FleetID, Grep, Lead, MailFrom, Pattern kit.String
	PatternFile, Proxy, Reason, S3, S3AccessKey, S3Endpoint, S3Region, S3SecretKey, SMTP, SMTPPassword  kit.String
	SMTPUser, SigningKey, Since, Slack, Syslog, SyslogFraming, Teams, Webhook                           kit.String
}]()
