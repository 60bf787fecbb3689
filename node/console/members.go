package console

// The team, and the page of each member.

import (
	"context"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/access"
	"fleet/node/operator/approvals"
)

var memberRoutes = []Route{
	read("people.team", listTeam),
	read("people.member", showMember),
	read("people.approvals", listMemberApprovals),
}

func (c *caller) team(ctx context.Context) ([]access.Member, error) {
	return access.Team(ctx, c.api, fleet.InstantOf(now(ctx).UnixNano()))
}

type teamSearch struct {
	textSearch
	Revoked bool // also list former operators
}

type teamRow struct {
	access.Member          // without its leases
	Approved      []string // the roles of their active temporary access
}

func teamRowOf(member access.Member) teamRow {
	var approved []string
	for _, lease := range member.Leases {
		if lease.Request != "" && lease.Status == fleet.LeaseActive {
			approved = append(approved, lease.Roles...)
		}
	}
	slices.Sort(approved)

	member.Leases = nil
	return teamRow{Member: member, Approved: slices.Compact(approved)}
}

type teamPage struct {
	Members []teamRow
	Paging  paging
}

func listTeam(ctx context.Context, c *caller, req teamSearch) (teamPage, error) {
	all, err := c.team(ctx)
	if err != nil {
		return teamPage{}, err
	}

	found := slices.DeleteFunc(all, func(member access.Member) bool {
		if member.Status == access.MemberRevoked && !req.Revoked {
			return true
		}
		texts := append([]string{string(member.Name)}, member.Roles...)
		if last := member.LastLogin; last != nil && last.Login != nil {
			texts = append(texts, last.Login.User)
		}
		return !req.matches(texts...)
	})
	shown, page := pageOf(found, req.Page, pageSize)
	return teamPage{Members: operator.Map(shown, teamRowOf), Paging: page}, nil
}

type memberName struct{ Name fleet.OperatorName }

type memberDetail struct {
	// Member is nil if the caller can read no credential with this name. That is not an error,
	// because a person's history outlasts their logins.
	Member *access.Member

	// Namesakes may be the same person, but must be revoked separately.
	Namesakes []fleet.OperatorName
}

func showMember(ctx context.Context, c *caller, req memberName) (memberDetail, error) {
	all, err := c.team(ctx)
	if err != nil {
		return memberDetail{}, err
	}

	var detail memberDetail
	for _, member := range all {
		switch {
		case member.Name == req.Name:
			detail.Member = &member
		case member.Status != access.MemberRevoked && areNamesakes(member.Name, req.Name):
			detail.Namesakes = append(detail.Namesakes, member.Name)
		}
	}
	return detail, nil
}

// areNamesakes reports whether two names agree up to their first @, like ada, Ada@laptop and ada@corp.
func areNamesakes(a, b fleet.OperatorName) bool {
	userA, _, _ := strings.Cut(string(a), "@")
	userB, _, _ := strings.Cut(string(b), "@")
	return strings.EqualFold(userA, userB)
}

// listMemberApprovals returns the stored requests that someone made or answered, the waiting ones first.
func listMemberApprovals(ctx context.Context, c *caller, req memberName) ([]*approvalRow, error) {
	waiting, err := approvals.Pending(ctx, c.api)
	if err != nil {
		return nil, err
	}
	const noLimit = 0
	answered, err := approvals.Answered(ctx, c.api, noLimit)
	if err != nil {
		return nil, err
	}

	var rows []*approvalRow
	for _, request := range slices.Concat(waiting, answered) {
		if tookPartIn(request, req.Name) {
			rows = append(rows, approvalRowOf(request))
		}
	}
	return rows, nil
}

func tookPartIn(request fleet.ExecutionView, name fleet.OperatorName) bool {
	if request.Approval == nil {
		return false
	}
	if request.Approval.Requester == name {
		return true
	}
	return slices.ContainsFunc(request.Approval.Answers, func(answer fleet.AnswerView) bool { return answer.Person == name })
}
