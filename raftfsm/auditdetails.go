package raftfsm

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"fleet/node/lib/lazyregexp"
	"fleet/raftfsm/entry"
)

// addRequestDetails adds searchable details to an audit line: labels as KEY=VALUE, and the
// former name of a renamed host.
func (s *step) addRequestDetails(d detail) {
	var labels []string
	addTags := func(tags []entry.Tag) {
		for _, t := range tags {
			labels = append(labels, t.Key+"="+t.Value)
		}
	}

	switch req := s.request.(type) {
	case *entry.AddTagsToResourceV1:
		addTags(req.Tags)
	case *entry.CreateActivationV1:
		addTags(req.Tags)
	case *entry.PutTargetV1:
		for _, t := range req.Targets {
			if key, hasValues := strings.CutPrefix(t.Key, "tag:"); hasValues {
				labels = append(labels, key+"="+strings.Join(t.Values, ","))
			} else {
				labels = append(labels, t.Values...)
			}
		}
	case *entry.RenameNodeV1:
		for _, c := range s.Changes().Nodes {
			if c.Before != nil && string(c.Before.ID) == s.object {
				d["Previous"] = c.Before.Name
			}
		}
	}
	d["Labels"] = strings.Join(labels, " ")
}

// auditedField is a dotted path into a notification, and the function that redacts its value.
type auditedField struct {
	path string
	show func(string) string
}

// notificationFields lists the notification fields that are audited. Destinations come first,
// because long text is truncated. References to secrets are always shown.
var notificationFields = []auditedField{
	{"Webhook.URL", origin},
	{"Slack.URL", origin},
	{"Mail.Server", origin},
	{"Syslog.Server", origin},
	{"S3.Location", verbatim},
	{"S3.Endpoint", origin},
	{"Proxy", origin},
	{"Mail.To", verbatim},
	{"On", verbatim},
	{"S3.Region", verbatim},
	{"S3.Output", verbatim},
	{"S3.Recordings", verbatim},
	{"Mail.From", verbatim},
	{"Mail.User", verbatim},
	{"Webhook.SigningKey", hidden},
	{"Webhook.Authorization", hidden},
	{"Mail.Password", hidden},
	{"S3.AccessKey", hidden},
	{"S3.SecretKey", hidden},
	{"CA", hidden},
	{"Pattern", verbatim},
	{"Description", verbatim},
}

// sinkLevelFields replaces notificationFields from entry.Level6.
var sinkLevelFields = slices.Concat([]auditedField{{"Teams.URL", origin}}, notificationFields,
	[]auditedField{{"Syslog.Framing", verbatim}, {"ClientCert", hidden}, {"ClientKey", hidden}})

// describeNotification returns FIELD=VALUE for each known field. The content is not validated yet.
func describeNotification(content []byte, level uint32) string {
	var root any
	if json.Unmarshal(content, &root) != nil {
		return ""
	}

	fields := notificationFields
	if level >= auditSinksLevel {
		fields = sinkLevelFields
	}
	if level >= auditDataSyncLevel {
		fields = slices.Concat(fields, []auditedField{{"S3.Inventory", verbatim}})
	}

	var parts []string
	for _, f := range fields {
		value := root
		for key := range strings.SplitSeq(f.path, ".") {
			object, _ := value.(map[string]any)
			value = object[key]
		}

		text := fieldText(value)
		if referencePattern.MatchString(text) {
			parts = append(parts, f.path+"="+text)
		} else if text != "" {
			parts = append(parts, f.path+"="+f.show(text))
		}
	}
	return strings.Join(parts, " ")
}

func fieldText(value any) string {
	switch v := value.(type) {
	case string:
		return v
	case bool:
		return strconv.FormatBool(v)
	case []any:
		items := make([]string, len(v))
		for i, item := range v {
			items[i], _ = item.(string)
		}
		return strings.Join(items, ",")
	}
	return ""
}

func verbatim(text string) string { return text }
func hidden(string) string        { return "(hidden)" }

// originPattern captures the scheme of a URL and its host with the port. It skips a user and password.
var originPattern = lazyregexp.New(`^([a-zA-Z0-9+]+://)(?:[^/?#]*@)?([^/?#]*)`)

// origin returns the scheme, host and port of a URL. Its other parts can hold a token.
func origin(text string) string {
	if text == "none" { // valid as a proxy setting
		return text
	}
	m := originPattern.FindStringSubmatch(text)
	if m == nil {
		return hidden(text)
	}

	matched, scheme, host := m[0], m[1], m[2]
	if len(matched) < len(text) {
		return scheme + host + "/" + entry.Truncated
	}
	return scheme + host
}
