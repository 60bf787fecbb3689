package notification

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
)

// Destinations are the bucket, topic and log group that an SSM client names for the results of a
// command, a window's task or an association. The fields have their names in SSM.
type Destinations struct {
	OutputS3BucketName     string    `json:",omitzero"`
	OutputS3KeyPrefix      string    `json:",omitzero"`
	OutputS3Region         string    `json:",omitzero"`
	NotificationConfig     Topic     `json:",omitzero"`
	CloudWatchOutputConfig LogsGroup `json:",omitzero"`
}

// Topic is an SNS topic, and the events that it gets.
type Topic struct {
	NotificationArn    string   `json:",omitzero"`
	NotificationEvents []string `json:",omitempty"`
	NotificationType   string   `json:",omitzero"`
}

// LogsGroup is a log group of CloudWatch. fleet cannot deliver to one.
type LogsGroup struct {
	CloudWatchLogGroupName  string `json:",omitzero"`
	CloudWatchOutputEnabled bool   `json:",omitzero"`
}

// DestinationsKey returns the annotation that has the Destinations of a window's task, or of an
// association if task is empty.
func DestinationsKey(task string) string { return "destinations:" + task }

// ParseDestinations reads stored Destinations. Damaged ones name nothing.
func ParseDestinations(text string) (d Destinations) {
	if text != "" && json.Unmarshal([]byte(text), &d) != nil {
		return Destinations{}
	}
	return d
}

// IsDataSync reports whether a notification stores the inventory and nothing else, as SSM's resource
// data sync does.
func IsDataSync(n *fleet.Notification) bool {
	if n.S3 == nil || !n.S3.Inventory {
		return false
	}
	selectsEvents := len(n.On) > 0 || n.Pattern != ""
	return !selectsEvents && !n.S3.Output && !n.S3.Recordings
}

// Uploads reports whether a notification uploads to the bucket.
func (d *Destinations) Uploads(n *fleet.Notification) bool {
	if n.S3 == nil || d.OutputS3BucketName == "" || IsDataSync(n) {
		return false
	}
	bucket, _, _ := strings.Cut(strings.TrimPrefix(n.S3.Location, "s3://"), "/")
	return bucket == d.OutputS3BucketName
}

// Name returns the last part of the topic's ARN. The notification with that name gets the topic's events.
func (t *Topic) Name() string { return t.NotificationArn[strings.LastIndex(t.NotificationArn, ":")+1:] }

// Wants reports whether the topic gets a status of a command, or else of one of its invocations.
func (t *Topic) Wants(invocation bool, status string) bool {
	wantsInvocations := t.NotificationType == "Invocation"
	if invocation != wantsInvocations {
		return false
	}
	events := t.NotificationEvents
	return len(events) == 0 || slices.Contains(events, "All") || slices.Contains(events, status)
}

// A Gap is a destination that gets nothing, or not everything.
type Gap struct{ Destination, Reason, Remedy string }

// Gaps returns the destinations that the notifications do not serve. recurs means that they are
// those of an association that hosts run on their own schedule.
func (d *Destinations) Gaps(notifications map[string]*fleet.Notification, recurs bool) (all []Gap) {
	uploaded := false
	for _, n := range notifications {
		uploaded = uploaded || d.Uploads(n)
	}
	switch bucket := fmt.Sprintf("the bucket %.63q", d.OutputS3BucketName); {
	case d.OutputS3BucketName == "": // no bucket was requested
	case !uploaded:
		all = append(all, Gap{bucket, "has no effect", `create a notification for it with "fleet notify put NAME --s3 s3://BUCKET"`})
	case recurs:
		all = append(all, Gap{
			Destination: bucket,
			Reason:      "gets the output of rollouts, but not of scheduled runs",
			Remedy:      `read those with "fleet state history", or use a window`,
		})
	}

	t := &d.NotificationConfig
	topic := fmt.Sprintf("the topic %.256q", t.Name())
	switch {
	case t.Name() == "": // no topic was requested
	case notifications[t.Name()] == nil:
		all = append(all, Gap{topic, "has no effect", `create a notification of that name with "fleet notify put"`})
	case t.NotificationType == "Invocation" && slices.Contains(t.NotificationEvents, "InProgress"):
		all = append(all, Gap{topic, "gets no InProgress event of an invocation", "remove it from NotificationEvents"})
	}

	if g := d.CloudWatchOutputConfig; g.CloudWatchOutputEnabled {
		group := fmt.Sprintf("the CloudWatch log group %.512q", g.CloudWatchLogGroupName)
		group = strings.TrimSuffix(group, ` ""`) // the name is optional
		all = append(all, Gap{group, "has no effect", "send the output to a bucket instead"})
	}
	return all
}
