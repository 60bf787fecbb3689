package folder

// This file reads the output of "aws ssm describe-association".

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/datafile"
)

// awsAssociation returns SSM's description of an association, or nil if tree is not one.
func awsAssociation(tree *value) *value {
	if isFleetFile := get(tree, "kind") != nil; isFleetFile {
		return nil
	}

	// The AWS CLI wraps the description in this key, unless the user has removed it with --query.
	if wrapped := get(tree, "AssociationDescription"); wrapped != nil && wrapped.Kind == datafile.Map {
		return wrapped
	}
	if field(tree, "AssociationId") != "" && get(tree, "Name") != nil {
		return tree
	}
	return nil
}

// awsAssociationName returns the name of an association, which is optional in SSM.
func awsAssociationName(v *value) string {
	return cmp.Or(field(v, "AssociationName"), field(v, "AssociationId"))
}

var (
	// awsAssociationKeys are the keys of SSM's output that have the same meaning in a fleet
	// association file.
	awsAssociationKeys = []string{
		"Parameters", "Targets", "ScheduleExpression", "ScheduleOffset", "ApplyOnlyAtCronInterval", "ComplianceSeverity", "MaxConcurrency", "MaxErrors",
	}

	// These keys have no equivalent in fleet. Ignoring one of awsAssociationLimits would run an
	// association at the wrong time or on the wrong hosts.
	awsAssociationLimits  = []string{"CalendarNames", "TargetLocations", "TargetMaps", "AutomationTargetParameterName"}
	awsAssociationOptions = []string{"OutputLocation", "AlarmConfiguration", "Duration"}
)

func hasValue(v *value, key string) bool { return get(v, key) != nil && !isEmpty(get(v, key)) }

// readAWS fills in f from SSM's description of an association.
func (f *AssociationFile) readAWS(v *value) error {
	if !hasValue(v, "Name") {
		return v.Errorf("the association has no Name, which names its document")
	}
	for _, key := range awsAssociationLimits {
		if hasValue(v, key) {
			return get(v, key).Errorf("%s is not supported: remove the key to use the association without it", key)
		}
	}

	// Like f.read, leave as much as possible in f even if there is an error.
	err := f.read(withFleetKeys(v))
	f.Name = awsAssociationName(v)
	if f.Association.Schedule == "" {
		f.Association.Schedule = fleet.ScheduleOnce // SSM's default, which differs from fleet's
	}
	return err
}

// withFleetKeys rewrites SSM's description as an association file, so that the same reader can
// validate both. The values are shared, so errors still have their line numbers in the original.
func withFleetKeys(v *value) *value {
	tree := &value{Kind: datafile.Map}
	tree.Pairs = append(tree.Pairs, datafile.Pair{Key: "Document", Value: get(v, "Name")})
	if hasValue(v, "InstanceId") && !hasValue(v, "Targets") {
		tree.Pairs = append(tree.Pairs, datafile.Pair{Key: "Nodes", Value: get(v, "InstanceId")})
	}
	for _, p := range v.Pairs {
		if slices.Contains(awsAssociationKeys, p.Key) && !isEmpty(p.Value) {
			tree.Pairs = append(tree.Pairs, p)
		}
	}
	return tree
}

// importAWSAssociation converts the file source to fleet's format, and warns of what will behave
// differently. text is the file's content, and v is the description in it.
func (im *Import) importAWSAssociation(source string, text []byte, v *value) error {
	f, err := ParseAssociationFile(text)
	if err != nil {
		return err
	}

	fileName := strings.TrimSuffix(filepath.Base(source), filepath.Ext(source))
	name := cmp.Or(f.Name, fileName)

	for _, key := range awsAssociationOptions {
		if hasValue(v, key) {
			im.warn("", "%s: %s of the association %.140s is not supported, and was omitted", source, key, name)
		}
	}
	if version := field(v, "DocumentVersion"); version != "" && version != "$DEFAULT" {
		im.warn("to use another version, write Document: NAME:VERSION",
			"%s: the association %.140s uses the default version of its document, instead of SSM's version %.20s",
			source, name, version)
	}

	im.warn(nextAccount, "%s: the association %.140s gets fleet's canaries and rollbacks, instead of SSM's behavior", source, name)
	if !f.Association.ApplyOnlyAtCronInterval {
		im.warn(nextAccount, "%s: the association %.140s runs as soon as you apply the folder", source, name)
	}

	f.Name = "" // in a folder, the file's path gives the name
	item := Item{Type: fleet.AssociationType, Name: name, Content: f.Format()}
	im.add(source, &imported{Item: item, hasContent: true, fromAWS: true})
	return nil
}
