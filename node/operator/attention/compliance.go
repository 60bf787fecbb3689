package attention

// This file has the items about patches and rules.

import (
	"slices"

	"fleet/node/operator/compliance"
	"fleet/node/operator/patching"
)

func (r *Report) addPatches(hosts []patching.HostDigest, excused excusedHosts) {
	names := map[Kind][]string{}
	for _, h := range hosts {
		// An absent host is unknown, which must not hide what it last reported.
		verdict, critical := h.Verdict, h.Critical
		if excused[h.ID] {
			verdict, critical = h.LastVerdict, h.LastCritical
		}

		if h.OutOfService {
			names[OutOfService] = append(names[OutOfService], h.Name)
		}
		if h.Reboot {
			names[RebootNeeded] = append(names[RebootNeeded], h.Name)
		}
		switch {
		case critical:
			names[CriticalPatches] = append(names[CriticalPatches], h.Name)
		case verdict == patching.NonCompliant:
			names[NotPatched] = append(names[NotPatched], h.Name)
		case verdict == patching.Unknown:
			names[NotScanned] = append(names[NotScanned], h.Name)
		}
	}

	add := func(kind Kind, level Level, title, remedy string) {
		r.AddHosts(names[kind], Item{Kind: kind, Level: level, Title: title, Remedy: remedy})
	}
	add(OutOfService, Severe, "drained or with a stopped service after patching", "fleet patch status")
	add(CriticalPatches, Severe, "missing critical patches", "fleet patch status")
	add(RebootNeeded, Warning, "waiting for a reboot", "fleet patch status")
	add(NotPatched, Warning, "not fully patched", "fleet patch status")

	// A fleet that is patched by other means must be able to pass.
	if slices.ContainsFunc(hosts, func(h patching.HostDigest) bool { return h.Scanned }) {
		add(NotScanned, Unknown, "without a current patch scan", "fleet patch status")
	} else {
		add(NotScanned, Notice, "never scanned for patches", "fleet patch scan --all")
	}
}

func (r *Report) addRule(s *compliance.Standing, excused excusedHosts) {
	item := Item{Subject: s.Rule, Remedy: "fleet compliance"}
	switch {
	case s.Problem != "":
		item.Kind, item.Level = RuleBroken, Warning
		item.Title = "rule " + s.Rule + " cannot be evaluated"
		item.Detail = s.Problem
		r.add(item)

	case len(s.NonCompliant) > 0:
		item.Kind, item.Level = RuleViolated, Warning
		if s.Severity == "CRITICAL" || s.Severity == "HIGH" {
			item.Level = Severe
		}
		item.Title = "violate " + s.Rule
		if len(s.NonCompliant) == 1 {
			item.Title = "violates " + s.Rule
		}
		r.AddHosts(s.NonCompliant, item)

	default:
		var unknown []string
		for _, h := range s.Hosts {
			if h.Status != patching.Compliant && !excused[h.ID] {
				unknown = append(unknown, h.Name)
			}
		}
		item.Kind, item.Level = RuleUnknown, Unknown
		item.Title = "without current data for " + s.Rule
		r.AddHosts(unknown, item)
	}
}
