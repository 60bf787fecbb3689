package ssmparameters

// This file creates, overwrites and deletes parameters. A parameter is a series of numbered versions,
// and a deletion is recorded as one more version. Readers get the version with the label "default",
// or else the newest.
//
// In SSM, "name" and "/name" are the same top-level parameter. fleet may have stored either of these
// spellings, so every operation considers both.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/definitions"
	"fleet/node/operator/params"
	"fleet/node/spec/definition"
	"fleet/node/spec/paramstore"
	"fleet/raftfsm/entry"
)

// Limits of SSM.
const (
	maxStandardParameter = 4 << 10 // bytes
	maxParameterLevels   = 15
)

var parameterDataTypes = []string{paramstore.DefaultDataType, "aws:ec2:image", "aws:ssm:integration"}

func putParameter(ctx context.Context, c *call.Call, req *model.PutParameterRequest) (*model.PutParameterResult, error) {
	names, err := paramstore.Spellings(req.Name)
	if err != nil {
		return nil, err
	}

	overwrite := shapes.ValueOr(req.Overwrite, false)
	switch {
	case strings.Count(names[0], "/") > maxParameterLevels:
		return nil, awsjson.Errorf("HierarchyLevelLimitExceededException", "a name can have at most %d levels", maxParameterLevels)
	case overwrite && len(req.Tags) > 0:
		return nil, awsjson.Invalidf("Tags cannot be used with Overwrite: use AddTagsToResource")
	case req.DataType != "" && !slices.Contains(parameterDataTypes, req.DataType):
		return nil, awsjson.Invalidf("invalid DataType %q: expected one of %s", req.DataType, strings.Join(parameterDataTypes, ", "))
	}

	unlock := c.Objects.Lock(strings.TrimPrefix(names[0], "/")) // both spellings share one lock
	defer unlock()
	return objects.RetryOnConflict(ctx, func() (*model.PutParameterResult, error) {
		return tryPutParameter(ctx, c, req, names)
	})
}

// tryPutParameter makes one attempt to store a new version. names has the parameter's spellings.
func tryPutParameter(
	ctx context.Context, c *call.Call, req *model.PutParameterRequest, names []string,
) (*model.PutParameterResult, error) {
	// Look up the version in use and the newest version of each spelling.
	var references []string
	for _, name := range names {
		references = append(references, name, name+":"+fleet.SelectNewest)
	}
	found, err := findParameterMetadata(ctx, c, references)
	if err != nil {
		return nil, err
	}

	name := cmp.Or(storedSpelling(found, names), names[0])
	inUse := found[name] // nil if the parameter is new or deleted
	newest := found[name+":"+fleet.SelectNewest]
	if newest == nil {
		newest = &fleet.DefinitionView{Name: name, Removed: true} // the placeholder that objects.Define requires
	}

	// A retry of a request that has already succeeded must not create another version.
	if version := objects.EarlierWrite(c, newest); version != 0 {
		return &model.PutParameterResult{Version: int64(version), Tier: paramstore.TierOf(newest)}, nil
	}

	if inUse != nil && !shapes.ValueOr(req.Overwrite, false) {
		return nil, awsjson.Errorf("ParameterAlreadyExists", "parameter %s already exists: set Overwrite to replace its value", name).
			WithHint("%s", objects.OtherRegionNote(c, newest))
	}
	if inUse == nil && req.Type == "" {
		return nil, awsjson.Invalidf("Type is required for a new parameter")
	}

	written, err := objects.Define(ctx, c, objects.Parameter, newest, func(_ *fleet.DefinitionView, ch *objects.Change) error {
		return newParameterVersion(ctx, c, req, newest, ch)
	})
	if err != nil {
		return nil, err
	}
	warnOfParameter(ctx, c, inUse, written)
	if req.Tier == paramstore.TierStandard && len(req.Value) > maxStandardParameter {
		c.Report("Tier has no effect: the value was stored, although it is too large for SSM's standard tier")
	}
	return &model.PutParameterResult{Version: int64(written.Version), Tier: paramstore.TierOf(written)}, nil
}

// findParameterMetadata looks up each NAME or NAME:SELECTOR, and omits those that do not exist.
func findParameterMetadata(ctx context.Context, c *call.Call, references []string) (map[string]*fleet.DefinitionView, error) {
	const withContents = false
	return objects.FindVersions(ctx, c.API, objects.Parameter, withContents, references...)
}

// storedSpelling returns the first of a parameter's spellings that was found, or "".
func storedSpelling(found map[string]*fleet.DefinitionView, spellings []string) string {
	for _, name := range spellings {
		if found[name] != nil {
			return name
		}
	}
	return ""
}

// newParameterVersion describes the version after old. What the request omits is inherited.
func newParameterVersion(
	ctx context.Context, c *call.Call, req *model.PutParameterRequest, old *fleet.DefinitionView, ch *objects.Change,
) error {
	ch.Content = []byte(req.Value)
	objects.MarkWrite(c, ch)
	ch.Attributes = nextAttributes(c, req, old.Attributes)

	if err := checkParameterValue(ch); err != nil {
		return err
	}
	if err := annotatePolicies(req.Policies, ch); err != nil {
		return err
	}
	if err := annotateParameter(req, ch); err != nil {
		return err
	}
	if err := ch.Tag(nil, req.Tags); err != nil {
		return awserr.Recode(err, fleet.Invalid, awsjson.Validation)
	}
	if definitions.IsSecret(ch.Attributes) {
		return params.Encrypt(ctx, c.API, &ch.Change)
	}
	return nil
}

// nextAttributes returns the attributes of a new version: the old ones, overridden by the request.
func nextAttributes(c *call.Call, req *model.PutParameterRequest, old map[string]string) map[string]string {
	attributes := map[string]string{}
	maps.Copy(attributes, old)

	// ParameterKey identifies the key that the old value was encrypted to. params.Encrypt sets it again.
	delete(attributes, definition.ParameterKey)

	requested := map[string]string{
		definition.ParameterType:        req.Type,
		definition.ParameterDescription: req.Description,
		definition.ParameterPattern:     req.AllowedPattern,
	}
	for key, value := range requested {
		if c.Has(key) { // each attribute has the same name as its request field
			attributes[key] = value
		}
	}

	// Defaults are not stored.
	if attributes[definition.ParameterType] == definition.TypeString {
		delete(attributes, definition.ParameterType)
	}
	maps.DeleteFunc(attributes, func(_, value string) bool { return value == "" })
	return attributes
}

// checkParameterValue validates a version before it is encrypted. The pattern is checked
// separately, because SSM has error codes for it.
func checkParameterValue(ch *objects.Change) error {
	if len(ch.Content) > entry.MaxDocument {
		return awsjson.Invalidf("the value exceeds the limit of %d bytes", entry.MaxDocument)
	}
	if err := entry.CheckDefinitionName(ch.Name); err != nil {
		return err
	}
	if err := definitions.Check(definition.Parameter, ch.Name, ch.Content, nil); err != nil {
		return err
	}

	pattern, err := regexp.Compile(ch.Attributes[definition.ParameterPattern])
	if err != nil {
		return awsjson.Errorf("InvalidAllowedPatternException", "AllowedPattern is not a valid RE2 expression: %v", err)
	}
	if !pattern.Match(ch.Content) {
		return awsjson.Errorf("ParameterPatternMismatchException", "parameter %s: the value does not match %s", ch.Name, pattern)
	}
	return nil
}

// annotateParameter stores as annotations the request fields that have no effect in fleet,
// unless they have their default values.
func annotateParameter(req *model.PutParameterRequest, ch *objects.Change) error {
	set := func(key, value, byDefault string) {
		switch value {
		case "": // the request omits the field, so the stored value stays
		case byDefault:
			ch.Annotate(key, "")
		default:
			ch.Annotate(key, value)
		}
	}

	set(paramstore.DataTypeAnnotation, req.DataType, paramstore.DefaultDataType)

	// Intelligent tiering is not a tier itself. It selects the advanced tier if the parameter needs that.
	if req.Tier != paramstore.TierIntelligent {
		set(paramstore.TierAnnotation, req.Tier, paramstore.TierStandard)
	} else if len(req.Value) > maxStandardParameter || ch.Annotations[fleet.PoliciesAnnotation] != "" {
		ch.Annotate(paramstore.TierAnnotation, paramstore.TierAdvanced)
	}

	switch {
	case definitions.IsSecret(ch.Attributes):
		set(paramstore.KeyAnnotation, req.KeyId, paramstore.DefaultKey)
	case req.KeyId != "":
		return awsjson.Invalidf("KeyId requires the type %s", definition.TypeSecureString)
	default:
		ch.Annotate(paramstore.KeyAnnotation, "")
	}
	return nil
}

// warnOfParameter logs the warnings of "fleet param put". inUse was the default version before v, if any.
func warnOfParameter(ctx context.Context, c *call.Call, inUse, v *fleet.DefinitionView) {
	warnOfPolicies(c, v)
	if inUse == nil {
		return
	}

	var warnings []fleet.Warning
	if slices.Contains(inUse.Labels, fleet.DefaultLabel) {
		warnings = definitions.Warnings([]definitions.Pin{{Type: definition.Parameter, Name: v.Name, Version: inUse.Version}})
	}
	if definitions.IsSecret(v.Attributes) && !definitions.IsSecret(inUse.Attributes) {
		warnings = append(warnings, params.PlaintextWarnings(ctx, c.API, v.Name)...)
	}
	for _, w := range warnings {
		c.Warn(w.Message + "; " + w.Remedy)
	}
}

func deleteParameter(ctx context.Context, c *call.Call, req *model.DeleteParameterRequest) (*model.DeleteParameterResult, error) {
	names, err := paramstore.Spellings(req.Name)
	if err != nil {
		return nil, err
	}
	return &model.DeleteParameterResult{}, objects.Remove(ctx, c, objects.Parameter, names[0])
}

// deleteParameters deletes all that exist, or none.
func deleteParameters(ctx context.Context, c *call.Call, req *model.DeleteParametersRequest) (*model.DeleteParametersResult, error) {
	spellings := map[string][]string{}
	for _, asked := range req.Names {
		if names, err := paramstore.Spellings(asked); err == nil {
			spellings[asked] = names
		}
	}

	distinctNames := slices.Compact(slices.Sorted(slices.Values(req.Names)))
	return objects.RetryOnConflict(ctx, func() (*model.DeleteParametersResult, error) {
		return tryDeleteParameters(ctx, c, distinctNames, spellings)
	})
}

// tryDeleteParameters makes one attempt. spellings has an entry for each requested name that is well formed.
func tryDeleteParameters(
	ctx context.Context, c *call.Call, requested []string, spellings map[string][]string,
) (*model.DeleteParametersResult, error) {
	var names []string
	for _, ofParameter := range spellings {
		names = append(names, ofParameter...)
	}
	found, err := findParameterMetadata(ctx, c, names)
	if err != nil {
		return nil, err
	}

	result := new(model.DeleteParametersResult)
	removals := map[string]client.Change{} // by name, because two spellings can mean one parameter
	for _, asked := range requested {
		name := storedSpelling(found, spellings[asked])
		if name == "" { // the name is malformed, or the parameter does not exist
			result.InvalidParameters = append(result.InvalidParameters, asked)
			continue
		}
		v := found[name]
		removals[v.Name] = client.Change{DefineItem: fleet.DefineItem{Name: v.Name, Expect: v.Newest, Remove: true}}
		result.DeletedParameters = append(result.DeletedParameters, spellings[asked][0])
	}

	_, err = c.API.Define(ctx, definition.Parameter, slices.Collect(maps.Values(removals)))
	if fleet.KindOf(err) == fleet.Conflict {
		return nil, fmt.Errorf("%w: %w", objects.ErrEditConflict, err)
	}
	if err != nil {
		return nil, err
	}

	for name := range removals {
		objects.WarnOfOtherRegion(c, found[name])
	}
	return result, nil
}
