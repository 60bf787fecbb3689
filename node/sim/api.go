package sim

// This file calls the API as the administrator, and reads what the fleet reports.

import (
	"slices"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

// Client connects as the administrator. The caller closes the client.
func (f *Fleet) Client() *client.Client {
	f.T.Helper()
	c, err := client.Open(f.T.Context(), f.Credential, client.Options{Dial: f.OperatorHost.DialContext, Now: f.Clock(Operator)})
	f.must(err, "connect to the fleet")
	return c
}

// Call calls an operation with a new client, which is unaffected by earlier crashes and clock jumps.
func (f *Fleet) Call(operation string, req, resp any) {
	f.T.Helper()
	c := f.Client()
	defer c.Close()
	f.CallWith(c, operation, req, resp)
}

// CallWith calls an operation with the given client.
func (f *Fleet) CallWith(c *client.Client, operation string, req, resp any) {
	f.T.Helper()
	if err := c.Call(f.T.Context(), operation, req, resp); err != nil {
		f.T.Fatalf("%s returned %v, want success", operation, err)
	}
}

// Define stores or removes definitions of one type.
func (f *Fleet) Define(typ string, changes ...client.Change) {
	f.T.Helper()
	c := f.Client()
	defer c.Close()
	_, err := c.Define(f.T.Context(), typ, changes)
	f.must(err, "change definitions of type "+typ)
}

// Warning returns the message of a warning in the fleet's status, or "".
func (f *Fleet) Warning(code string) string {
	f.T.Helper()
	var status fleet.GetStatusResult
	f.Call("GetStatus", fleet.GetStatusRequest{}, &status)
	return WarningMessage(status.Warnings, code)
}

// WarningMessage returns the message of the first warning with a code, or "".
func WarningMessage(warnings []fleet.Warning, code string) string {
	for _, w := range warnings {
		if w.Code == code {
			return w.Message
		}
	}
	return ""
}

// Events lists past events, oldest first.
func (f *Fleet) Events(req fleet.ListEventsRequest) (events []fleet.Event) {
	f.T.Helper()
	c := f.Client()
	defer c.Close()
	err := c.Events(f.T.Context(), req, func(batch *client.EventBatch) error {
		events = append(events, batch.Events...)
		return nil
	})
	f.must(err, "list events")

	slices.Reverse(events)
	return events
}
