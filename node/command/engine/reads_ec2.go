package engine

// EC2's DescribeInstances in runbooks.

import (
	"cmp"
	"maps"
	"slices"

	"fleet/node/fleet"
	"fleet/node/spec/ec2"
	"fleet/node/spec/runbook"
	"fleet/node/ssm"
)

func (r *runbookRun) describeEC2(req *ec2.Request) (any, error) {
	q, err := ec2.Compile(req.Filters)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(req.Filters, func(f ec2.Filter) bool { return f.Name == "architecture" }) {
		return nil, fleet.Errorf(fleet.Invalid, "runbooks cannot filter by architecture: use a label")
	}
	if len(req.InstanceIds) > runbook.MaxListed {
		return nil, errTooMany("hosts", "list fewer")
	}

	var hosts []*fleet.Node
	for _, id := range req.InstanceIds {
		n, err := r.readableHost("InstanceIds", id)
		if err != nil {
			return nil, err
		}
		hosts = append(hosts, n)
	}

	// Omitting InstanceIds selects all readable hosts, but an empty list is an error. EC2 would
	// return all instances for that too, which a later step might then change.
	if req.InstanceIds == nil {
		hosts = new(hostQuery).candidates(r)
	} else if len(hosts) == 0 {
		return nil, fleet.Errorf(fleet.Invalid, "the list for InstanceIds is empty, so it selects no hosts")
	}
	slices.SortFunc(hosts, func(a, b *fleet.Node) int { return cmp.Compare(a.ID, b.ID) })

	list := []ec2.Reservation{}
	for _, n := range slices.Compact(hosts) {
		host := ec2.Host{
			ID:       n.ID,
			Name:     n.Name,
			Address:  n.Address,
			Labels:   n.Labels,
			Enrolled: n.Enrolled,
			Platform: r.in.Platform(n.ID),
			Online:   func() bool { return !r.in.Offline(n.ID) },
		}
		if reservation, matches := q.Describe(host, ssm.Region); matches {
			list = append(list, reservation)
		}
		if len(list) > runbook.MaxListed {
			return nil, errTooMany("hosts", "add a filter")
		}
	}
	return map[string]any{"Reservations": list}, nil
}

// trustInstances marks the outputs of a DescribeInstances step that no host can influence.
//
// The response counts as untrusted, because hosts report some of its fields themselves. An output
// that is the same with those fields blanked, such as a list of IDs, does not depend on them, so
// later steps may use it as a target. All outputs stay untrusted after an error, or if a host can
// decide whether the filters match it.
func trustInstances(outputs map[string]runbook.Value, s *runbook.Step, response any, request runbook.Value) {
	req, err := decodeRequest[ec2.Request](request.Data)
	if err != nil {
		return
	}
	q, err := ec2.Compile(req.Filters)
	if err != nil {
		return
	}

	hostControlled := q.Uses(ec2.Enrollment) || q.Uses(ec2.Inventory)
	if !hostControlled {
		trustUnchanged(outputs, s, withoutReported(response), request.Origin)
	}
}

// withoutReported returns a copy of a response in which ec2.ReportedFields are blank.
func withoutReported(v any) any {
	switch v := v.(type) {
	case []any:
		items := slices.Clone(v)
		for i := range items {
			items[i] = withoutReported(items[i])
		}
		return items
	case map[string]any:
		fields := maps.Clone(v)
		for name := range fields {
			if slices.Contains(ec2.ReportedFields, name) {
				fields[name] = ""
			} else {
				fields[name] = withoutReported(fields[name])
			}
		}
		return fields
	}
	return v
}
