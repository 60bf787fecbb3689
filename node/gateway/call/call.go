// Package call defines what the gateway passes to SSM's features: the handler of an Operation gets a
// Call that is already authenticated and validated.
package call

import (
	"context"
	"log"
	"maps"
	"net/http"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/gateway/accesskey"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/model"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
)

const (
	defaultPageSize = 50

	// Proxies limit the headers of a response to as little as 4 KiB.
	warningHeader   = "Fleet-Warning"
	maxWarnings     = 5
	maxWarningBytes = 500
)

// A Call is one authenticated request.
type Call struct {
	Key *accesskey.Key
	API *client.Client // has the permissions of Key
	Op  *Operation

	Fields    map[string]any // decoded request body
	Origin    string         // the gateway as the client reached it, such as https://host:port
	Region    string         // that the request was signed for
	UserAgent string
	RequestID string // identifies a change across retries

	// Warnings go to both of these.
	Header http.Header // of the response
	Log    *log.Logger

	// All calls of a gateway share these.
	Objects     *ObjectIndex
	KeptSurveys *SurveyTable

	warnings []string
	surveys  *surveys // nil until CacheAcrossPages is called
}

// Has reports whether the request has a field, even an empty one.
func (c *Call) Has(field string) bool { return c.Fields[field] != nil }

// Once returns a context that makes one signed change idempotent: the fleet does not apply a
// retry again, even after the gateway restarts.
func (c *Call) Once(ctx context.Context) context.Context {
	return client.WithRequestID(ctx, c.RequestID)
}

// Warn reports what the CLI would print as warnings. If the request stores a version, "fleet status" shows them too.
func (c *Call) Warn(notes ...string) {
	for _, note := range notes {
		note = c.Report(note)
		if !slices.Contains(c.warnings, note) && len(c.warnings) < maxWarnings {
			c.warnings = append(c.warnings, note)
		}
	}
}

// Warnings returns the notes that Warn has kept, to be stored with a new version.
func (c *Call) Warnings() []string { return c.warnings }

// Report puts a warning in the log and in a header of the response, and returns it as shown there.
func (c *Call) Report(note string) string {
	note = operator.Escape(note)
	c.Log.Printf("%s: %s", c.Op.Name, note)

	// Truncation can split a character.
	note = strings.ToValidUTF8(note[:min(len(note), maxWarningBytes)], "")
	if len(c.Header[warningHeader]) < maxWarnings {
		c.Header.Add(warningHeader, note)
	}
	return note
}

// PageSize returns the request's MaxResults, or the most that the model allows.
func (c *Call) PageSize() int {
	if n, set := c.Fields["MaxResults"].(float64); set {
		return int(n)
	}
	if limit := c.Op.Input().Member("MaxResults").Max; limit != nil {
		return int(*limit)
	}
	return defaultPageSize
}

// Listing returns a text that is the same for all pages of a listing.
func (c *Call) Listing() string {
	fields := maps.Clone(c.Fields)
	delete(fields, "NextToken")
	delete(fields, "MaxResults")
	return c.Op.Name + shapes.Encode(fields)
}

// PageToken returns the request's NextToken, which is empty for the first page.
func (c *Call) PageToken() string {
	token, _ := c.Fields["NextToken"].(string)
	return token
}

// ForwardedError replaces an error code that the operation does not have in SSM.
func (c *Call) ForwardedError(err error) error {
	code := awserr.CodeOf(err)
	if code == "" || code == fleet.CodeNonceReused {
		return err
	}
	if slices.Contains(model.SSM().Operations[c.Op.Name].Errors, code) {
		return err
	}
	return awserr.Recode(err, awserr.KindOf(err), awsjson.Validation)
}
