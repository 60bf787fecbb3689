package gateway

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/ssm"
)

const (
	defaultPageSize = 50

	// Proxies limit the headers of a response to as little as 4 KiB.
	warningHeader   = "Fleet-Warning"
	maxWarnings     = 5
	maxWarningBytes = 500
)

// A call is one request. The operations are its methods.
type call struct {
	server *Server
	key    *Key
	api    *client.Client
	op     *operation

	fields    map[string]any // decoded request body
	origin    string         // the gateway as the client reached it, such as https://host:port
	requestID string         // identifies a change across retries

	header   http.Header // of the response
	warnings []string

	surveys *surveys // nil until survey is called
}

// has reports whether the request has a field, even an empty one.
func (c *call) has(field string) bool { return c.fields[field] != nil }

// once returns a context that makes one signed change idempotent: the fleet does not apply a
// retry again, even after the gateway restarts.
func (c *call) once(ctx context.Context) context.Context {
	return client.WithRequestID(ctx, c.requestID)
}

// warn reports what the CLI would print as warnings. If the request stores a version, "fleet status" shows them too.
func (c *call) warn(notes ...string) {
	for _, note := range notes {
		note = c.report(note)
		if !slices.Contains(c.warnings, note) && len(c.warnings) < maxWarnings {
			c.warnings = append(c.warnings, note)
		}
	}
}

// report puts a warning in the log and in a header of the response, and returns it as shown there.
func (c *call) report(note string) string {
	note = operator.Escape(note)
	c.server.cfg.Log.Printf("%s: %s", c.op.Name, note)

	// Truncation can split a character.
	note = strings.ToValidUTF8(note[:min(len(note), maxWarningBytes)], "")
	if len(c.header[warningHeader]) < maxWarnings {
		c.header.Add(warningHeader, note)
	}
	return note
}

// pageSize returns the request's MaxResults, or the most that the model allows.
func (c *call) pageSize() int {
	if n, set := c.fields["MaxResults"].(float64); set {
		return int(n)
	}
	if limit := c.op.input().Member("MaxResults").Max; limit != nil {
		return int(*limit)
	}
	return defaultPageSize
}

// page sorts items by a unique key, and returns the requested page and the token of the next.
func page[T any](c *call, all []T, key func(*T) string) (_ []T, nextToken string, _ error) {
	slices.SortFunc(all, func(a, b T) int { return strings.Compare(key(&a), key(&b)) })
	items, nextToken, err := awsjson.Page(all, key, c.listing(), c.pageToken(), 0, c.pageSize())
	c.passSurveys(nextToken)
	return items, nextToken, err
}

// listing returns a text that is the same for all pages of a listing.
func (c *call) listing() string {
	fields := maps.Clone(c.fields)
	delete(fields, "NextToken")
	delete(fields, "MaxResults")
	return c.op.Name + encode(fields)
}

func (c *call) pageToken() string {
	token, _ := c.fields["NextToken"].(string)
	return token
}

// newestFirst returns a key for page that orders by descending time.
func newestFirst(at ssm.Time, id string) string {
	return fmt.Sprintf("%019d%s", math.MaxInt64-max(at.Nanos(), 0), id)
}

// filterFields gives, for each filter key, an item's values.
type filterFields[T any] map[string]func(*T) []string

// keep returns the items whose field has one of the values. An unknown key is an error with code.
func (f filterFields[T]) keep(all []T, key string, values []string, code string) ([]T, error) {
	field := f[key]
	if field == nil {
		supported := strings.Join(slices.Sorted(maps.Keys(f)), ", ")
		return nil, awsjson.Errorf(code, "fleet does not support the filter key %.200q: expected one of %s", key, supported)
	}
	return slices.DeleteFunc(all, func(item T) bool {
		return !slices.ContainsFunc(field(&item), func(v string) bool { return slices.Contains(values, v) })
	}), nil
}

// valueOr returns an optional field's value, or a default.
func valueOr[T any](field *T, otherwise T) T { return *cmp.Or(field, &otherwise) }

// encode returns the JSON of a value that consists of text, numbers, lists and structures.
func encode(value any) string {
	b, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return string(b)
}

// convert copies the fields that two shapes have in common, by their names in JSON.
func convert[To any](from any) (to To) {
	if err := json.Unmarshal([]byte(encode(from)), &to); err != nil {
		panic(err) // the two types disagree about a field
	}
	return to
}

func randomUUID() string { return ssm.UUID(rand.Text()) }

// timeOf converts an instant to an SSM time. An unset instant becomes 0, which responses omit.
func timeOf(at fleet.Instant) ssm.Time { return ssm.Time(at) }
