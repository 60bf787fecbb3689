package console

import (
	"bytes"
	"context"
	"encoding/json"
	"reflect"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/standing"
)

// Routes returns everything that the page can call. Its TypeScript types are generated
// from this table (scripts/consoletypes).
func Routes() []Route {
	return slices.Concat(
		statusRoutes, hostsRoutes, selectionRoutes, overviewRoutes, complianceRoutes, hostRoutes, queryRoutes,
		terminalRoutes, sessionRoutes, runRoutes, commandRoutes, patchRoutes, windowRoutes,
		associationRoutes, runbookRoutes, runbookRunRoutes, approvalRoutes, parameterRoutes, auditRoutes,
		accessRoutes, peopleRoutes, activationRoutes, draftRoutes, securityRoutes, softwareRoutes, patchReportRoutes,
		searchRoutes,
	)
}

// A Route is a call (POST /api/NAME) or a stream (see streams.go).
type Route struct {
	Name     string
	Request  reflect.Type
	Response reflect.Type // for a stream, the type of one event

	call     func(ctx context.Context, c *caller, body []byte) (any, error)
	stale    bool // without a quorum, the call may read one voter's copy
	personal bool // it uses the user's own permissions, even while they use a lease
	stream   func(ctx context.Context, c *caller, body []byte, s *socket) error
}

// IsStream reports whether the route is a stream.
func (r Route) IsStream() bool { return r.stream != nil }

// none is an empty request or response.
type none struct{}

// action returns a call that needs a quorum: a change, a preview of one, or reading a secret.
func action[Req, Resp any](name string, f func(context.Context, *caller, Req) (Resp, error)) Route {
	return Route{
		Name:     name,
		Request:  reflect.TypeFor[Req](),
		Response: reflect.TypeFor[Resp](),
		call: func(ctx context.Context, c *caller, body []byte) (any, error) {
			req, err := decode[Req](body)
			if err != nil {
				return nil, err
			}
			return f(ctx, c, req)
		},
	}
}

// read returns a call that changes nothing. Without a quorum, it reads one voter's copy.
func read[Req, Resp any](name string, f func(context.Context, *caller, Req) (Resp, error)) Route {
	r := action(name, f)
	r.stale = true
	return r
}

// withoutLease marks routes that never act with a lease.
func withoutLease(routes ...Route) []Route {
	for i := range routes {
		routes[i].personal = true
	}
	return routes
}

// An outcome is what a change reports.
type outcome struct {
	Notes    []string
	Warnings []fleet.Warning
	Ends     *endings `json:",omitempty"` // only in the preview of a revocation
}

func (o *outcome) note(text string) { o.Notes = append(o.Notes, text) }

// actionWithPreview returns an action, and NAME.preview, which only reports what it would stop or narrow.
// f must change nothing except through signed requests.
func actionWithPreview[Req any](name string, f func(context.Context, *caller, Req) (outcome, error)) []Route {
	preview := func(ctx context.Context, c *caller, req Req) (o outcome, _ error) {
		consequences, err := standing.Rehearse(ctx, c.api, func(ctx context.Context) (err error) {
			o, err = f(ctx, c, req)
			return err
		})
		return outcome{Warnings: append(consequences, o.Warnings...)}, err
	}
	return []Route{action(name, f), action(name+".preview", preview)}
}

// stream returns a route that sends events until f returns or the page closes it.
func stream[Req, Event any](name string, f func(ctx context.Context, c *caller, req Req, send func(Event) error) error) Route {
	return duplex(name, func(ctx context.Context, c *caller, req Req, send func(Event) error, s *socket) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		go func() { // ends when the socket is closed
			_, _, _ = s.receive() // the page sends nothing more, so any result means the end
			cancel()
		}()
		return f(ctx, c, req, send)
	})
}

// duplex returns a stream whose handler also sends bytes and receives messages.
// It must keep calling receive, because an unread frame blocks the page's confirmations.
func duplex[Req, Event any](
	name string, f func(ctx context.Context, c *caller, req Req, send func(Event) error, s *socket) error,
) Route {
	return Route{
		Name:     name,
		Request:  reflect.TypeFor[Req](),
		Response: reflect.TypeFor[Event](),
		stream: func(ctx context.Context, c *caller, body []byte, s *socket) error {
			req, err := decode[Req](body)
			if err != nil {
				return err
			}
			send := func(e Event) error { return s.sendEvent(e) }
			return f(ctx, c, req, send, s)
		},
	}
}

// decode parses a request. It rejects input that could make the request affect more than
// intended: unknown fields, and an empty ID, which would match everything as a prefix or
// filter.
func decode[Req any](body []byte) (req Req, _ error) {
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	if err := d.Decode(&req); err != nil {
		return req, operator.Usagef("invalid request: %s", err).WithHint("reload the page")
	}

	if v := reflect.ValueOf(req); v.Kind() == reflect.Struct {
		if id := v.FieldByName("ID"); id.Kind() == reflect.String && strings.TrimSpace(id.String()) == "" {
			return req, operator.Usagef("an ID is required")
		}
	}
	return req, nil
}
