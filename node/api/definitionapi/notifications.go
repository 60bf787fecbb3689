package definitionapi

import (
	"context"
	"slices"
	"strings"

	"fleet/node/api/apicall"
	"fleet/node/api/paging"
	"fleet/node/api/scope"
	"fleet/node/cluster/statewriter"
	"fleet/node/feature/notifier"
	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/spec/policy"
	"fleet/raftfsm/state"
)

// DescribeNotifications lists the visible notifications, with their delivery status.
func (h *Handlers) DescribeNotifications(_ context.Context, c *apicall.Call, store *state.Store,
	req *fleet.DescribeNotificationsRequest) (*fleet.DescribeNotificationsResult, error) {
	result := &fleet.DescribeNotificationsResult{Notifications: []fleet.NotificationView{}}
	for _, d := range store.Definitions(fleet.NotificationType, req.Name, "", 0) {
		if !d.Newest().Removed && paging.MatchesFilter(req.Name, d.Name) && c.Scope.SeesNotification(d) {
			result.Notifications = append(result.Notifications, h.notificationView(store, d))
		}
	}

	// A name outside the caller's roles is denied instead of yielding an empty list.
	if req.Name != "" && len(result.Notifications) == 0 {
		if _, err := c.Scope.Definition(fleet.NotificationType, req.Name); err != nil {
			return nil, err
		}
	}
	return result, nil
}

func (h *Handlers) notificationView(store *state.Store, d *fleet.Definition) fleet.NotificationView {
	v := store.View
	version := d.Newest()
	view := fleet.NotificationView{
		Name:     d.Name,
		Version:  version.N,
		Owner:    state.OwnerName(version),
		Failures: []fleet.DeliveryFailureView{},
	}
	_ = wire.StrictJSON(v.DefinedContent(version.Content), &view.Notification) // Problem reports it
	if p, err := statewriter.PermitNotification(v, version, h.FleetTime().UnixNano()); err != nil {
		view.Problem = err.Error()
	} else {
		view.Notes = scope.New(store, p.Owner).UnreadablePresets(view.On)
	}

	progress := v.Delivery(d.Name)
	if progress == nil {
		return view
	}
	view.Sent = progress.Sent
	view.LastSent = fleet.InstantOf(progress.LastSent)
	view.FailingSince = fleet.InstantOf(progress.FailingSince)
	view.Error = progress.Error
	if view.Error != "" || view.Problem != "" {
		view.Backlog = v.Audit().Seq - progress.Seq
	}

	for _, f := range slices.Backward(progress.Failures) {
		view.Failures = append(view.Failures, fleet.DeliveryFailureView{
			Since:    fleet.InstantOf(f.Since),
			Until:    fleet.InstantOf(f.Until),
			Attempts: f.Attempts,
			Error:    f.Error,
			Dropped:  f.Dropped,
			FirstSeq: f.First,
			LastSeq:  f.Last,
		})
	}
	return view
}

// TestNotification has every voter send a test event. The caller must be allowed to define the notification.
func (h *Handlers) TestNotification(ctx context.Context, c *apicall.Call, store *state.Store,
	req *fleet.TestNotificationRequest) (*fleet.TestNotificationResult, error) {
	if err := c.Scope.May.Check(policy.Request{Operation: policy.DefineNotification, Name: req.Name}); err != nil {
		return nil, err
	}
	if store.Newest(fleet.NotificationType, req.Name) == nil {
		return nil, fleet.Errorf(fleet.NotFound, "notification %.140q not found", req.Name).WithHint("list them with: fleet notify ls")
	}

	tests, notes, err := h.TestSink(ctx, req.Name)
	if err != nil {
		return nil, err
	}
	senders, err := testSenders(c.Scope, tests)
	if err != nil {
		return nil, err
	}

	// A test event is sent even if the owner may read none of the selected events.
	notes = append(notes, h.notificationView(store, store.Definition(fleet.NotificationType, req.Name)).Notes...)
	return &fleet.TestNotificationResult{EventId: tests[0].EventID, Voter: senders[0], OtherVoters: senders[1:], Notes: notes}, nil
}

// testSenders returns the names of the voters if all their tests succeeded. Otherwise, the error has
// each cause once, with the voters that it applies to.
func testSenders(s *scope.Scope, tests []notifier.VoterTest) (senders []string, _ error) {
	var causes []string
	failed := map[string][]string{} // voters, by cause
	for _, test := range tests {
		voter := s.VoterName(s.Row(test.Voter))
		if test.Err == nil {
			senders = append(senders, voter)
			continue
		}

		cause := test.Err.Error()
		if failed[cause] == nil {
			causes = append(causes, cause)
		}
		failed[cause] = append(failed[cause], voter)
	}
	if len(causes) == 0 {
		return senders, nil
	}

	var parts []string
	for _, cause := range causes {
		parts = append(parts, strings.Join(failed[cause], ", ")+": "+cause)
	}
	err := fleet.Errorf(fleet.Conflict, "%s", strings.Join(parts, "; "))
	if len(senders) > 0 {
		return nil, err.WithHint("only %s sent the event; every voter must reach the sink, because any of them can become the leader",
			strings.Join(senders, ", "))
	}
	return nil, err
}
