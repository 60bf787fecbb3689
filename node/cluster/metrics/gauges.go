package metrics

import (
	"context"

	"fleet/node/spec/warning"
)

// Gauges returns this host's metrics. Voters add voter reachability, and the leader adds
// fleet-wide metrics such as lost hosts.
func (s *Server) Gauges(ctx context.Context) []Gauge {
	own := s.LocalStatus()
	var all []Gauge
	add := func(name, help string, value float64, labels ...Label) {
		all = append(all, Gauge{Name: name, Help: help, Value: value, Labels: labels})
	}
	flag := func(on bool) float64 {
		if on {
			return 1
		}
		return 0
	}
	add("fleet_info", "Always 1; the labels identify this host.", 1, Label{Name: "fleet", Value: own.FleetName},
		Label{Name: "name", Value: own.Name}, Label{Name: "role", Value: own.Role}, Label{Name: "version", Value: own.Version})
	add("fleet_quorum_reached", "1 if this host can reach a voter that has a leader.", flag(own.QuorumReachable))
	if own.HeartbeatAge >= 0 {
		add("fleet_heartbeat_age_seconds", "Time since a voter last answered this host.", own.HeartbeatAge)
	}
	add("fleet_commands_open", "Commands running or queued on this host.", float64(own.OpenInvocations))
	add("fleet_disk_used_bytes", "Disk space used by command output and the journal on this host.", float64(own.Disk.Used))
	if own.Disk.Total > 0 {
		add("fleet_disk_free_bytes", "Free bytes of the file system with the data directory.", float64(own.Disk.Free))
		add("fleet_disk_size_bytes", "Size of the file system with the data directory.", float64(own.Disk.Total))
	}
	for name, end := range s.Certificates() {
		add("fleet_certificate_expiry_timestamp_seconds", "When a certificate of this host expires.", float64(end.Unix()), Label{Name: "certificate", Value: name})
	}
	list, codes := s.LocalWarnings(ctx), map[string]bool{}
	for _, w := range list.Warnings {
		if kind, _ := warning.Of(w.Code); !codes[w.Code] {
			codes[w.Code] = true
			code := Label{Name: "code", Value: w.Code}
			add("fleet_warning", "1 for each kind of warning that fleet status shows on this host.", 1, code)
			add("fleet_warning_info", "Like fleet_warning, with the severity and title.", 1, code,
				Label{Name: "level", Value: string(kind.Severity)}, Label{Name: "title", Value: kind.Title})
		}
	}
	store := s.CommittedState()
	if store == nil {
		return all
	}
	h := s.Health(ctx)
	add("fleet_warnings_silenced", "Warnings that a silence hides.", float64(len(list.Silenced)))
	add("fleet_voters", "Number of voters.", float64(h.Voters))
	add("fleet_voters_answering", "Voters reachable from this voter, including itself.", float64(h.Answering))
	add("fleet_leader", "1 if this voter is the leader.", flag(s.Leads()))
	add("fleet_audit_last_seq", "Sequence number of the last audit line that this voter has applied.", float64(store.Audit().Seq))
	for _, status := range s.Backups() {
		if !status.Last.IsZero() {
			add("fleet_backup_last_timestamp_seconds", "Time of this voter's last successful scheduled backup.", float64(status.Last.Unix()),
				Label{Name: "schedule", Value: string(status.Schedule)})
		}
	}
	if s.Leads() { // the leader receives heartbeats from every host
		nodes, lost := store.Nodes(), 0
		for _, row := range nodes {
			if !s.Live(s.Heard(row.ID)) {
				lost++
			}
		}
		add("fleet_hosts", "Number of hosts in the fleet; on the leader.", float64(len(nodes)))
		add("fleet_hosts_lost", "Hosts without a recent heartbeat; on the leader.", float64(lost))
		for _, d := range store.Deliveries() {
			name := Label{Name: "notification", Value: d.Name}
			add("fleet_notification_failing", "1 while deliveries to the notification's sink fail; on the leader.", flag(d.FailingSince != 0), name)
			all = append(all, Gauge{
				Name: "fleet_notification_sent_total", Help: "Events that the notification has delivered; on the leader.",
				Labels: []Label{name}, Value: float64(d.Sent), Counter: true,
			})
		}
		all = append(all, s.Compliance().gauges()...)
	}
	return all
}
