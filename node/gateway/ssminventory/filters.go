package ssminventory

// This file translates SSM's inventory filters to SQL. Each inventory type is a table with a column for
// each attribute, and the column node_id, which refers to the table of hosts, "node". A filter on
// AWS:Application.Name with the value nginx becomes a condition on "node" of this form:
//
//	node_id IN (SELECT node_id FROM <table of AWS:Application> t1 WHERE (t1."Name" = 'nginx'))

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/lib/awsjson"
	"fleet/node/operator"
	"fleet/node/operator/query"
	"fleet/node/spec/inventoryspec"
)

const (
	// CustomPrefix starts the names of the types that users define.
	CustomPrefix = "Custom:"
	// ComplianceType is the inventory type in which hosts keep the items of PutComplianceItems.
	ComplianceType = "Custom:ComplianceItem"

	instanceType = "AWS:InstanceInformation"

	badType = "InvalidTypeNameException"
)

// inventoryTypes is the types that a request can name.
type inventoryTypes []inventoryspec.Type

// readTypes returns the built-in inventory types. If always is true or the request
// mentions a custom type, it adds the custom types of host, or of all hosts if host is empty.
func readTypes(ctx context.Context, c *call.Call, host fleet.NodeID, always bool) (inventoryTypes, error) {
	tags, err := inventoryTags(ctx, c)
	if err != nil {
		return nil, err
	}
	builtIn, err := withInstanceStatus(ctx, c, inventoryspec.Types)
	if err != nil {
		return nil, err
	}

	// The quotation mark matches the start of a string in the request's JSON.
	var custom []inventoryspec.Type
	if always || mentions(c, `"`+CustomPrefix) {
		custom, err = query.CustomTables(ctx, c.API, host)
		if err != nil {
			return nil, err
		}
	}
	return slices.Concat(builtIn, []inventoryspec.Type{tags}, custom), nil
}

// surveyTypes reads the types of all hosts once for the pages of a listing.
func surveyTypes(ctx context.Context, c *call.Call) (inventoryTypes, error) {
	const (
		allHosts     = ""
		alwaysCustom = false
	)
	return call.CacheAcrossPages(c, "types", func() (inventoryTypes, error) { return readTypes(ctx, c, allHosts, alwaysCustom) })
}

func (all inventoryTypes) has(name string) bool {
	return slices.ContainsFunc(all, func(t inventoryspec.Type) bool { return t.Name == name })
}

func (all inventoryTypes) find(name string) (*inventoryspec.Type, error) {
	i := slices.IndexFunc(all, func(t inventoryspec.Type) bool { return t.Name == name })
	switch {
	case i < 0 && strings.HasPrefix(name, CustomPrefix):
		return nil, awsjson.Errorf(badType, "no host has the inventory type %.100q", name)
	case i < 0 && strings.HasPrefix(name, "AWS:Compliance"):
		return nil, awsjson.Errorf(badType,
			"fleet does not support the inventory type %.100q: use ListComplianceItems or ListResourceComplianceSummaries", name)
	case i < 0:
		return nil, awsjson.Errorf(badType,
			"fleet does not support the inventory type %.100q: list the types with GetInventorySchema", name)
	}
	return &all[i], nil
}

func findAttribute(t *inventoryspec.Type, name string) *inventoryspec.Attribute {
	if i := slices.IndexFunc(t.Attributes, func(a inventoryspec.Attribute) bool { return strings.EqualFold(a.Name, name) }); i >= 0 {
		return &t.Attributes[i]
	}
	return nil
}

// An inventoryField is one attribute of a type.
type inventoryField struct {
	typ *inventoryspec.Type
	inventoryspec.Attribute
}

// field resolves TYPE.ATTRIBUTE. An unknown attribute is an error with code.
func (all inventoryTypes) field(key, code string) (inventoryField, error) {
	typeName, _, dotted := strings.Cut(key, ".")
	if !dotted {
		return inventoryField{}, awsjson.Errorf(code, "invalid key %.200q: expected TYPE.ATTRIBUTE, such as AWS:Application.Name", key)
	}

	// The name of a custom type can contain dots, as in Custom:My.App.Version, so the longest match wins.
	for _, t := range all {
		if strings.HasPrefix(key, t.Name+".") && len(t.Name) > len(typeName) {
			typeName = t.Name
		}
	}
	t, err := all.find(typeName)
	if err != nil {
		return inventoryField{}, err
	}

	a := findAttribute(t, strings.TrimPrefix(key, t.Name+"."))
	if a == nil {
		return inventoryField{}, awsjson.Errorf(code,
			"fleet does not have the attribute %.200q: list the attributes with GetInventorySchema", key)
	}
	return inventoryField{t, *a}, nil
}

// sql returns the SQL expression for the field's value. table is a prefix such as "t1.", or empty.
func (f inventoryField) sql(table string) string {
	column := table + `"` + strings.ReplaceAll(inventoryspec.ColumnName(f.Name), `"`, `""`) + `"`
	if f.Kind == inventoryspec.Moment {
		return sqlTime(column)
	}
	return column
}

func sqlTime(column string) string { return "strftime('%Y-%m-%dT%H:%M:%SZ', " + column + ")" }

// NormalizeFilterTime returns a filter's time or date in the form that compares as text.
func NormalizeFilterTime(key, value string) (string, error) {
	at, err := listing.ParseFilterTime(key, value, awserr.InvalidFilter)
	return at.UTC().Format(time.RFC3339), err
}

// condition returns the SQL for a filter on the field. The inventory stores empty values as NULL.
func (f inventoryField) condition(table string, filter model.InventoryFilter) (string, error) {
	column := f.sql(table)
	if filter.Type == "Exists" {
		return column + " IS NOT NULL", nil
	}

	var options []string
	for _, value := range filter.Values {
		option, err := f.compare(column, filter.Type, value)
		if err != nil {
			return "", err
		}
		options = append(options, option)
	}

	matches := "(" + strings.Join(options, " OR ") + ")"
	if filter.Type == "NotEqual" {
		// Unlike NOT, this also matches NULL.
		return "(" + matches + " IS NOT TRUE)", nil
	}
	return matches, nil
}

// compare returns the SQL that compares the field's column with one value of a filter. For
// NotEqual it tests equality, which the caller negates.
func (f inventoryField) compare(column, filterType, value string) (_ string, err error) {
	var comparison string
	switch filterType {
	case "BeginWith":
		escaped := strings.NewReplacer(`\`, `\\`, "%", `\%`, "_", `\_`).Replace(value)
		return column + " LIKE " + query.Literal(escaped+"%") + ` ESCAPE '\'`, nil
	case "LessThan":
		comparison = " < "
	case "GreaterThan":
		comparison = " > "
	default:
		if value == "" {
			return column + " IS NULL", nil
		}
		comparison = " = "
	}

	switch f.Kind {
	case inventoryspec.Moment:
		if value, err = NormalizeFilterTime(f.Name, value); err != nil {
			return "", err
		}
	case inventoryspec.Digits:
		if _, err := strconv.ParseInt(value, 10, 64); err != nil {
			return "", awsjson.Errorf(awserr.InvalidFilter, "invalid value %.100q for %s: expected a whole number", value, f.Name)
		}
	}
	return column + comparison + query.Literal(value), nil
}

// An inventorySelection is a list of filters. Those on one type apply to the same row.
type inventorySelection struct {
	hosts []string                         // conditions on node_id
	rows  map[*inventoryspec.Type][]string // conditions on the table with the type's alias
	types inventoryTypes
}

// alias returns the SQL alias of a type's table, such as t3, which is unique within a request.
func (all inventoryTypes) alias(t *inventoryspec.Type) string {
	return "t" + strconv.Itoa(slices.IndexFunc(all, func(other inventoryspec.Type) bool { return other.Name == t.Name }))
}

func (all inventoryTypes) selection(filters []model.InventoryFilter) (*inventorySelection, error) {
	s := &inventorySelection{rows: map[*inventoryspec.Type][]string{}, types: all}
	for _, filter := range filters {
		if err := s.add(filter); err != nil {
			return nil, err
		}
	}
	return s, nil
}

func (s *inventorySelection) add(filter model.InventoryFilter) error {
	if filter.Key == "TypeName" && filter.Type == "Exists" {
		return s.requireAnyType(filter.Values)
	}

	f, err := s.types.field(filter.Key, awserr.InvalidFilter)
	if err != nil {
		return err
	}
	condition, err := f.condition(s.types.alias(f.typ)+".", filter)
	if err != nil {
		return err
	}
	s.rows[f.typ] = append(s.rows[f.typ], condition)
	return nil
}

// requireAnyType selects the hosts that have an entry of at least one of the named types.
func (s *inventorySelection) requireAnyType(names []string) error {
	options := []string{sqlFalse} // in case none of the types exists
	for _, name := range names {
		if strings.HasPrefix(name, CustomPrefix) && !s.types.has(name) {
			continue // no host has this custom type, which is not an error
		}
		t, err := s.types.find(name)
		if err != nil {
			return err
		}
		options = append(options, "node_id IN (SELECT node_id FROM "+t.Table+")")
	}

	s.hosts = append(s.hosts, "("+strings.Join(options, " OR ")+")")
	return nil
}

// aliasedTable returns a type's table with its alias.
func (s *inventorySelection) aliasedTable(t *inventoryspec.Type) string {
	return t.Table + " " + s.types.alias(t)
}

// rowConditionSQL returns the condition on the rows of one type.
func (s *inventorySelection) rowConditionSQL(t *inventoryspec.Type) string { return sqlAnd(s.rows[t]) }

// hostConditionSQL returns the SQL condition on the "node" table.
func (s *inventorySelection) hostConditionSQL() string {
	all := slices.Clone(s.hosts)
	for t := range s.rows {
		all = append(all, "node_id IN (SELECT node_id FROM "+s.aliasedTable(t)+" WHERE "+s.rowConditionSQL(t)+")")
	}
	return sqlAnd(all)
}

// The conditions that all rows meet, and that none meets.
const (
	sqlTrue  = "1"
	sqlFalse = "0"
)

func sqlAnd(conditions []string) string { return cmp.Or(strings.Join(conditions, " AND "), sqlTrue) }

// IDCondition returns the condition that selects hosts.
func IDCondition(ids []fleet.NodeID) string {
	literals := operator.Map(ids, func(id fleet.NodeID) string { return query.Literal(string(id)) })
	return "node_id IN (" + strings.Join(literals, ", ") + ")"
}

// HostCondition returns the SQL condition on the "node" table that selects the hosts that match all filters.
func HostCondition(ctx context.Context, c *call.Call, filters []model.InventoryFilter) (_ string, err error) {
	var types inventoryTypes
	if len(filters) > 0 {
		if types, err = surveyTypes(ctx, c); err != nil {
			return "", err
		}
	}

	selection, err := types.selection(filters)
	if err != nil {
		return "", awserr.Recode(err, fleet.Invalid, awserr.InvalidFilter)
	}
	return selection.hostConditionSQL(), nil
}
