package access

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/definition"
	"fleet/node/trust/ops"
)

type operatorRecord = operator.Record[fleet.OperatorView]

// operatorRecords is fleet.DescribeOperatorsResult with the fields of newer releases.
type operatorRecords struct {
	Operators []operatorRecord
	Former    []fleet.OperatorView
}

var describeOperatorRecords = ops.Op[fleet.DescribeOperatorsRequest, operatorRecords]{Operation: ops.DescribeOperators.Operation}

func inspectOperator(r *operatorRecord) *definition.Unreadable {
	return r.Inspect("operator", string(r.View.Name))
}

// Operators returns the current and former operators.
func Operators(ctx context.Context, api *client.Client) (*fleet.DescribeOperatorsResult, error) {
	all := new(fleet.DescribeOperatorsResult)
	return all, ops.DescribeOperators.Call(ctx, api, fleet.DescribeOperatorsRequest{}, all)
}

// ListOperators is Operators for a listing. An operator with fields of a newer release is
// included, and reported with operator.NoteUnreadable.
func ListOperators(ctx context.Context, api *client.Client) (*fleet.DescribeOperatorsResult, error) {
	var records operatorRecords
	if err := describeOperatorRecords.Call(ctx, api, fleet.DescribeOperatorsRequest{}, &records); err != nil {
		return nil, err
	}

	all := &fleet.DescribeOperatorsResult{Operators: []fleet.OperatorView{}, Former: records.Former}
	for _, record := range records.Operators {
		operator.NoteUnreadable(ctx, inspectOperator(&record))
		all.Operators = append(all.Operators, record.View)
	}
	return all, nil
}

// findOperatorRecord returns a current operator.
func findOperatorRecord(ctx context.Context, api *client.Client, name string) (*operatorRecord, error) {
	var records operatorRecords
	if err := describeOperatorRecords.Call(ctx, api, fleet.DescribeOperatorsRequest{}, &records); err != nil {
		return nil, err
	}

	for _, record := range records.Operators {
		if string(record.View.Name) == name {
			return &record, nil
		}
	}
	return nil, fleet.Errorf(fleet.NotFound, "operator %q not found", name).
		WithHint("list them with: fleet operator ls; add one with: fleet operator add")
}

// findOperatorToReplace returns an operator, but fails if PutOperator would drop a field that a newer
// release stored.
func findOperatorToReplace(ctx context.Context, api *client.Client, name string) (*fleet.OperatorView, error) {
	record, err := findOperatorRecord(ctx, api, name)
	if err != nil {
		return nil, err
	}
	if unreadable := inspectOperator(record); unreadable != nil {
		return nil, unreadable.Err()
	}
	return &record.View, nil
}
