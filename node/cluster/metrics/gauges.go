package metrics

import (
	"context"

	"fleet/node/fleet"
	"fleet/node/spec/warning"
	"fleet/raftfsm/state"
)

// A gaugeList collects the values of one scrape.
type gaugeList []Gauge

func (l *gaugeList) add(name, help string, value float64, labels ...Label) {
	*l = append(*l, Gauge{Name: name, Help: help, Value: value, Labels: labels})
}

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}

// Gauges returns this host's metrics. Voters add voter reachability, and the leader adds
// fleet-wide metrics such as lost hosts.
func (s *Server) Gauges(ctx context.Context) []Gauge {
	all := s.hostGauges()
	all = append(all, workCounters()...)
	warnings := s.LocalWarnings(ctx)
	all = append(all, warningGauges(warnings.Warnings)...)

	store := s.CommittedState()
	if store == nil {
		return all
	}
	all.add("fleet_warnings_silenced", "Warnings that a silence hides.", float64(len(warnings.Silenced)))
	all = append(all, s.voterGauges(ctx, store)...)

	if s.Leads() { // the leader receives heartbeats from every host
		all = append(all, s.leaderGauges(store)...)
	}
	return all
}

func (s *Server) hostGauges() (all gaugeList) {
	own := s.LocalStatus()
	all.add("fleet_info", "Always 1; the labels identify this host.", 1,
		Label{Name: "fleet", Value: own.FleetName},
		Label{Name: "name", Value: own.Name},
		Label{Name: "role", Value: own.Role},
		Label{Name: "version", Value: own.Version})

	all.add("fleet_quorum_reached", "1 if this host can reach a voter that has a leader.", oneIf(own.QuorumReachable))
	if own.HeartbeatAge >= 0 {
		all.add("fleet_heartbeat_age_seconds", "Time since a voter last answered this host.", own.HeartbeatAge)
	}
	all.add("fleet_commands_open", "Commands running or queued on this host.", float64(own.OpenInvocations))

	all.add("fleet_disk_used_bytes", "Disk space used by command output and the journal on this host.", float64(own.Disk.Used))
	if own.Disk.Total > 0 {
		all.add("fleet_disk_free_bytes", "Free bytes of the file system with the data directory.", float64(own.Disk.Free))
		all.add("fleet_disk_size_bytes", "Size of the file system with the data directory.", float64(own.Disk.Total))
	}

	for name, end := range s.Certificates() {
		all.add("fleet_certificate_expiry_timestamp_seconds", "When a certificate of this host expires.", float64(end.Unix()),
			Label{Name: "certificate", Value: name})
	}
	return all
}

// warningGauges returns two series for each code, however many warnings have it.
func warningGauges(warnings []fleet.Warning) (all gaugeList) {
	seen := map[string]bool{}
	for _, w := range warnings {
		if seen[w.Code] {
			continue
		}
		seen[w.Code] = true

		kind, _ := warning.Of(w.Code)
		code := Label{Name: "code", Value: w.Code}
		all.add("fleet_warning", "1 for each kind of warning that fleet status shows on this host.", 1, code)
		all.add("fleet_warning_info", "Like fleet_warning, with the severity and title.", 1, code,
			Label{Name: "level", Value: string(kind.Severity)}, Label{Name: "title", Value: kind.Title})
	}
	return all
}

func (s *Server) voterGauges(ctx context.Context, store *state.Store) (all gaugeList) {
	health := s.Health(ctx)
	all.add("fleet_voters", "Number of voters.", float64(health.Voters))
	all.add("fleet_voters_answering", "Voters reachable from this voter, including itself.", float64(health.Answering))
	all.add("fleet_leader", "1 if this voter is the leader.", oneIf(s.Leads()))
	all.add("fleet_audit_last_seq", "Sequence number of the last audit line that this voter has applied.",
		float64(store.Audit().Seq))

	for _, status := range s.Backups() {
		if !status.Last.IsZero() {
			all.add("fleet_backup_last_timestamp_seconds", "Time of this voter's last successful scheduled backup.",
				float64(status.Last.Unix()), Label{Name: "schedule", Value: string(status.Schedule)})
		}
	}
	return all
}

func (s *Server) leaderGauges(store *state.Store) (all gaugeList) {
	nodes := store.Nodes()
	lost := 0
	for _, row := range nodes {
		if !s.Live(s.Heard(row.ID)) {
			lost++
		}
	}
	all.add("fleet_hosts", "Number of hosts in the fleet; on the leader.", float64(len(nodes)))
	all.add("fleet_hosts_lost", "Hosts without a recent heartbeat; on the leader.", float64(lost))

	for _, d := range store.Deliveries() {
		name := Label{Name: "notification", Value: d.Name}
		all.add("fleet_notification_failing", "1 while deliveries to the notification's sink fail; on the leader.",
			oneIf(d.FailingSince != 0), name)
		all = append(all, Gauge{
			Name:    "fleet_notification_sent_total",
			Help:    "Events that the notification has delivered; on the leader.",
			Labels:  []Label{name},
			Value:   float64(d.Sent),
			Counter: true,
		})
	}
	return append(all, complianceGauges(s.Compliance())...)
}
