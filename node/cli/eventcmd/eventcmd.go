// Package eventcmd has the commands for the audit trail, events and notifications.
package eventcmd

import "fleet/node/cli/flagdef"

// opt has the flags of this package.
var opt = flagdef.Bind[struct {
	S3Inventory, S3Output, S3Recordings flagdef.Bool

	Limit flagdef.Int

	Host, MailTo, On flagdef.List

	Authorization, CA, ClientCert, ClientKey, Description, File, FleetID, Grep, Lead, MailFrom, Pattern flagdef.String
	PatternFile, Proxy, Reason, S3, S3AccessKey, S3Endpoint, S3Region, S3SecretKey, SMTP, SMTPPassword  flagdef.String
	SMTPUser, SigningKey, Since, Slack, Syslog, SyslogFraming, Teams, Webhook                           flagdef.String
}]()
