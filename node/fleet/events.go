package fleet

// Event is a record in EventBridge's envelope.
type Event struct {
	Version    string         `json:"version"`
	ID         string         `json:"id"` // a UUID that is the same in every delivery
	DetailType string         `json:"detail-type"`
	Source     string         `json:"source"`
	Account    string         `json:"account"`
	Time       string         `json:"time"` // RFC 3339, UTC, in seconds
	Region     string         `json:"region"`
	Resources  []string       `json:"resources"`
	Detail     map[string]any `json:"detail"`
}

// Keys that fleet adds to the detail of events.
const (
	EventSummary  = "summary"   // one sentence for people
	EventFailure  = "failure"   // true if it needs attention
	EventHostName = "host-name" // if it concerns one host
	EventReport   = "report"    // the text of a patch report, which only notifications have

	// A request for approval has those of these that are known.
	EventAccess   = "access"   // what the role gives, such as "root on role=web"
	EventDuration = "duration" // how long temporary access lasts, such as "2h"
	EventURL      = "url"      // the request's page in the shared console
)

// Summary returns the event as a sentence. It can contain text from hosts and operators.
func (e *Event) Summary() string { return e.Text(EventSummary) }

// Failure reports whether the event needs attention.
func (e *Event) Failure() bool { return e.Detail[EventFailure] == true }

// Text returns the string value of a key in Detail, or "".
func (e *Event) Text(key string) string {
	text, _ := e.Detail[key].(string)
	return text
}
