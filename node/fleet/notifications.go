package fleet

// NotificationType is the definition type of notifications.
const NotificationType = "Notification"

// Notification sends events to exactly one sink. Fields that are marked secret hold a
// reference such as {{ssm-secure:/alerts/token}}.
type Notification struct {
	Description string `json:"Description,omitempty"`

	// An event is sent if it matches Pattern or a preset in On. A command that lists this
	// notification in Notify always has its completion event sent.
	On      []string `json:"On,omitempty"`
	Pattern string   `json:"Pattern,omitempty"` // an EventBridge pattern, in JSON
	Lead    string   `json:"Lead,omitempty"`    // advance notice for the "window-upcoming" preset; the default is "24h"

	Webhook *WebhookSink `json:"Webhook,omitempty"`
	Slack   *SlackSink   `json:"Slack,omitempty"`
	Teams   *TeamsSink   `json:"Teams,omitempty"`
	Mail    *MailSink    `json:"Mail,omitempty"`
	Syslog  *SyslogSink  `json:"Syslog,omitempty"`
	S3      *S3Sink      `json:"S3,omitempty"`

	CA    string `json:"CA,omitempty"`    // PEM certificates that replace the system's roots
	Proxy string `json:"Proxy,omitempty"` // a URL, a secret, or "none"; by default the agent's environment decides

	// The client certificate for a webhook or syslog server that requires one.
	ClientCert string `json:"ClientCert,omitempty"` // PEM, followed by any intermediate certificates
	ClientKey  string `json:"ClientKey,omitempty"`  // secret; the private key in PEM
}

// WebhookSink posts each event as JSON.
type WebhookSink struct {
	URL           string `json:"URL"`                     // can be a secret
	SigningKey    string `json:"SigningKey,omitempty"`    // secret
	Authorization string `json:"Authorization,omitempty"` // secret; the value of that header
}

// SlackSink posts digests to a Slack-compatible incoming webhook.
type SlackSink struct {
	URL string `json:"URL"` // can be a secret
}

// TeamsSink posts digests as Adaptive Cards to a Microsoft Teams workflow.
type TeamsSink struct {
	URL string `json:"URL"` // can be a secret
}

// MailSink sends digests by SMTP.
type MailSink struct {
	Server   string   `json:"Server"` // smtp://HOST:PORT with STARTTLS, smtps://, or smtp+insecure://
	From     string   `json:"From"`
	To       []string `json:"To"`
	User     string   `json:"User,omitempty"`
	Password string   `json:"Password,omitempty"` // secret
}

// SyslogSink sends each event as an RFC 5424 message.
type SyslogSink struct {
	Server  string `json:"Server"`            // tls://HOST:PORT, tcp:// or udp://
	Framing string `json:"Framing,omitempty"` // how messages are separated in a stream; the default is FramingOctets
}

// The framings of RFC 6587.
const (
	FramingOctets  = "octet-counting" // each message starts with its length
	FramingNewline = "newline"        // each message ends with a line feed
)

// S3Sink stores events, and optionally output and recordings, in a bucket.
type S3Sink struct {
	Location  string `json:"Location"`           // s3://BUCKET/PREFIX
	Endpoint  string `json:"Endpoint,omitempty"` // by default that of AWS for Region
	Region    string `json:"Region,omitempty"`
	AccessKey string `json:"AccessKey"` // can be a secret
	SecretKey string `json:"SecretKey"` // secret

	Output     bool `json:"Output,omitempty"`     // upload the output of all commands, not only those that name the notification
	Recordings bool `json:"Recordings,omitempty"` // upload session recordings, which stay encrypted to the auditors
	Inventory  bool `json:"Inventory,omitempty"`  // keep a copy of the inventory, as SSM's resource data sync does
}

// Delivery is the committed progress of a notification. Times are Unix nanoseconds.
type Delivery struct {
	Name    string `msgpack:"n"`
	Created uint64 `msgpack:"c"` // log index; distinguishes it from an earlier notification of the same name
	Seq     uint64 `msgpack:"q"` // all audit lines up to this one are handled

	Sent     uint64 `msgpack:"e,omitempty"` // number of events sent
	LastSent int64  `msgpack:"l,omitempty"`

	// These are set while the next message is being retried.
	FailingSince int64  `msgpack:"f,omitempty"`
	Error        string `msgpack:"x,omitempty"`

	Failures []DeliveryFailure `msgpack:"p,omitempty"` // the most recent, oldest first
}

// DeliveryFailure is a period in which a sink failed, or something that was not delivered.
type DeliveryFailure struct {
	Since    int64  `msgpack:"s"`
	Until    int64  `msgpack:"u"`
	Attempts int    `msgpack:"a"`
	Error    string `msgpack:"x"`
	Dropped  bool   `msgpack:"d,omitempty"` // the message was dropped and will not be retried
	First    uint64 `msgpack:"f"`           // start of the range of affected audit lines
	Last     uint64 `msgpack:"l"`
}

// DescribeNotificationsRequest asks for the notifications that the caller may read.
type DescribeNotificationsRequest struct {
	Name string `json:"Name,omitempty"` // return only this notification
}

// DescribeNotificationsResult lists notifications by name.
type DescribeNotificationsResult struct {
	Notifications []NotificationView `json:"Notifications"`
}

// NotificationView is a notification with the state of its delivery.
type NotificationView struct {
	Name    string       `json:"Name"`
	Version uint32       `json:"Version"`
	Owner   OperatorName `json:"Owner"`
	Notification

	Problem string   `json:"Problem,omitempty"` // why it sends nothing, such as a removed owner or secret
	Notes   []string `json:"Notes,omitempty"`   // warnings about presets whose events the owner may not read

	Sent         uint64  `json:"Sent"`
	LastSent     Instant `json:"LastSent,omitempty"`
	FailingSince Instant `json:"FailingSince,omitempty"`
	Error        string  `json:"Error,omitempty"`
	Backlog      uint64  `json:"Backlog"` // audit lines queued while delivery fails, including lines that will not match

	Failures []DeliveryFailureView `json:"Failures"` // newest first
}

// DeliveryFailureView is a DeliveryFailure in the API.
type DeliveryFailureView struct {
	Since    Instant `json:"Since"`
	Until    Instant `json:"Until"`
	Attempts int     `json:"Attempts"`
	Error    string  `json:"Error"`
	Dropped  bool    `json:"Dropped"`
	FirstSeq uint64  `json:"FirstSeq"`
	LastSeq  uint64  `json:"LastSeq"`
}

// TestNotificationRequest sends a test event to a notification's sink, from every voter.
type TestNotificationRequest struct {
	Name string `json:"Name"`
}

// TestNotificationResult confirms that the sink accepted a test event from every voter.
type TestNotificationResult struct {
	EventId     string   `json:"EventId"`
	Voter       string   `json:"Voter"`                 // the leader, which sent that event
	OtherVoters []string `json:"OtherVoters,omitempty"` // each sent an event with another ID
	Notes       []string `json:"Notes,omitempty"`       // why events may not arrive, although these were accepted
}
