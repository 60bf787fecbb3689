package ssmcompliance

// Custom compliance items are those that clients send with PutComplianceItems. Each is stored as a row
// in its host's inventory. This file converts the items to rows, and reads them back.

import (
	"context"
	"encoding/json"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/ssminventory"
	"fleet/node/operator/compliance"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/spec/patchspec"
	"fleet/node/ssm"
)

// addCustomCompliance adds the custom items in the inventory of some hosts. Root on a host can write
// anything there, so an entry must not be able to pose as a patch, association or rule.
func addCustomCompliance(ctx context.Context, c *call.Call, table string, ids []fleet.NodeID, all complianceByHost) error {
	// Name no columns: empty ones are hidden from callers who are limited by a role.
	sql := "SELECT * FROM " + table + " ORDER BY node_id"
	var rows []patchspec.Row
	addRow := func(row patchspec.Row) { rows = append(rows, row) }
	answer, err := query.EachRow(ctx, c.API, sql, currentInventory, addRow, ids...)
	if err != nil {
		return err
	}

	unknown := map[fleet.NodeID]string{} // why a host's inventory is missing or stale
	for _, u := range answer.Unknown {
		unknown[u.InstanceId] = query.UnknownCause(u)
	}
	for _, row := range rows {
		id := fleet.NodeID(row["node_id"])
		if !isCustomCompliance(row["ComplianceType"]) {
			c.Warn(row["node"] + " has an entry of " + ssminventory.ComplianceType + " without a valid ComplianceType")
			continue
		}
		all.addCustom(row, compliance.Verdict{ID: id, Status: row["Status"], Reason: unknown[id]})
	}
	return nil
}

func isCustomCompliance(typ string) bool {
	return strings.HasPrefix(typ, ssminventory.CustomPrefix) && !strings.EqualFold(typ, typeRule)
}

// addCustom adds the item in an inventory row. v has a Reason if the host's inventory is missing
// or stale, in which case the row does not prove compliance.
func (all complianceByHost) addCustom(row map[string]string, v compliance.Verdict) {
	at, _ := time.Parse(time.RFC3339, row["ExecutionTime"]) // left out if it is damaged
	item := model.ComplianceItem{
		ComplianceType:   row["ComplianceType"],
		Id:               row["Id"],
		Title:            row["Title"],
		Severity:         row["Severity"],
		ExecutionSummary: complianceExecution(at, row["ExecutionId"], row["ExecutionType"]),
	}
	if json.Unmarshal([]byte(row["Details"]), &item.Details) != nil {
		item.Details = nil
	}
	if v.Reason != "" && v.Status == patching.Compliant {
		v.Status = patching.Unknown
	}
	all.add(item, v)
}

// customComplianceRows is the inverse of addCustomCompliance.
func customComplianceRows(req *model.PutComplianceItemsRequest) []map[string]string {
	rows := make([]map[string]string, len(req.Items))
	for i, item := range req.Items {
		number := i + 1 // number the rows, or the inventory would merge identical items
		row := map[string]string{
			"ComplianceType": req.ComplianceType,
			"Item":           shapes.Encode(number),
			"Id":             item.Id,
			"Title":          item.Title,
			"Severity":       item.Severity,
			"Status":         item.Status,
			"ExecutionId":    req.ExecutionSummary.ExecutionId,
			"ExecutionType":  req.ExecutionSummary.ExecutionType,
			"ExecutionTime":  formatComplianceTime(req.ExecutionSummary.ExecutionTime),
		}
		if len(item.Details) > 0 {
			row["Details"] = shapes.Encode(item.Details)
		}
		rows[i] = row
	}
	return rows
}

func formatComplianceTime(at ssm.Time) string {
	return time.Unix(0, at.Nanos()).UTC().Format(time.RFC3339)
}
