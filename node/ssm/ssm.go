// Package ssm defines the request and response types of the AWS Systems Manager API (version
// 2014-11-06) that fleet serves. The JSON tags are the service model's member names, so SSM
// clients can read fleet's responses.
//
// Fields that SSM lacks, such as SendCommandRequest.RunAs, are marked as fleet extensions.
// Unsupported members of the model are omitted rather than ignored, so that strict decoding
// reports them to the caller.
//
// Times are epoch seconds as a JSON number (Time), except where the model specifies a string,
// in which case they are ISO 8601 in UTC (see ISO).
package ssm

import "time"

// Time is an instant in seconds since the Unix epoch; 0 is "none". A float64
// keeps today's instants to a fraction of a microsecond.
type Time float64

// TimeOf converts nanoseconds since the Unix epoch.
func TimeOf(nanos int64) Time { return Time(float64(nanos/1000) / 1e6) }

// Nanos converts back, to the microsecond.
func (t Time) Nanos() int64 { return int64(float64(t)*1e6+0.5) * 1000 }

// ISO formats nanoseconds since the Unix epoch as ISO 8601. It returns "" for 0.
func ISO(nanos int64) string {
	if nanos == 0 {
		return ""
	}
	return time.Unix(0, nanos).UTC().Format("2006-01-02T15:04:05.000Z")
}

// ParseISO reads a time in RFC 3339, whatever the local time zone is.
func ParseISO(text string) (time.Time, error) {
	return time.ParseInLocation(time.RFC3339, text, time.UTC)
}

// Tag is a label, of a node or on an activation.
type Tag struct {
	Key   string `json:"Key"`   // 1 to 128
	Value string `json:"Value"` // 0 to 256
}

// Resource types of the tagging operations.
const ResourceManagedInstance = "ManagedInstance"

// AddTagsToResourceRequest sets labels of one node.
type AddTagsToResourceRequest struct {
	ResourceType string `json:"ResourceType"` // ResourceManagedInstance
	ResourceId   string `json:"ResourceId"`
	Tags         []Tag  `json:"Tags"`
}

// AddTagsToResourceResult is empty.
type AddTagsToResourceResult struct{}

// RemoveTagsFromResourceRequest removes labels of one node.
type RemoveTagsFromResourceRequest struct {
	ResourceType string   `json:"ResourceType"`
	ResourceId   string   `json:"ResourceId"`
	TagKeys      []string `json:"TagKeys"`
}

// RemoveTagsFromResourceResult is empty.
type RemoveTagsFromResourceResult struct{}

// ListTagsForResourceRequest asks for the labels of one node.
type ListTagsForResourceRequest struct {
	ResourceType string `json:"ResourceType"`
	ResourceId   string `json:"ResourceId"`
}

// ListTagsForResourceResult lists the labels, sorted by key.
type ListTagsForResourceResult struct {
	TagList []Tag `json:"TagList"`
}
