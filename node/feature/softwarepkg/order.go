package softwarepkg

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/lazyregexp"
	"fleet/node/spec/definition"
	"fleet/node/spec/distributor"
	"fleet/node/system/process"
)

// Values of the input installationType.
const (
	reinstall = "Uninstall and reinstall"
	inPlace   = "In-place update"
)

// order is the inputs of a step.
type order struct {
	name, version      string
	uninstall, inPlace bool
	env                []string
}

// attempt identifies one way to install a version.
func (o order) attempt(v *version) string {
	return fleet.Sum(fmt.Appendf(nil, "%q %q %t %q", v.Version, v.SHA256, o.inPlace, o.env)).String()
}

var argumentName = lazyregexp.New(`^SSM_\w+$`)

func parseOrder(inputs map[string]any) (o order, err error) {
	texts := map[string]string{}
	for name, v := range inputs {
		text, isText := document.Spelled(v).(string)
		switch name {
		case "name", "action", "installationType", "version":
			if !isText && v != nil {
				return o, fmt.Errorf("%s must be a string", name)
			}
			texts[name] = strings.TrimSpace(text)
		case "additionalArguments", "timeoutSeconds", "id":
		default:
			return o, fmt.Errorf("%s has no input %.64q", document.ActionConfigurePackage, name)
		}
	}

	action := texts["action"]
	how := cmp.Or(texts["installationType"], reinstall)
	o = order{
		name:      document.NameOf(texts["name"]),
		version:   texts["version"],
		uninstall: action == "Uninstall",
		inPlace:   how == inPlace,
	}
	if o.version == distributor.Latest {
		o.version = ""
	}

	switch {
	case !o.uninstall && action != "Install":
		return o, fmt.Errorf("action must be Install or Uninstall, not %.64q", action)
	case !o.inPlace && how != reinstall:
		return o, fmt.Errorf("installationType must be %q or %q", reinstall, inPlace)
	case len(o.version) > 128:
		return o, errors.New("version exceeds 128 characters")
	}

	o.env, err = parseArguments(inputs["additionalArguments"])
	return o, cmp.Or(definition.CheckPackageName(o.name), err)
}

// parseArguments returns environment variables. Its errors include no value.
func parseArguments(v any) (env []string, _ error) {
	arguments, ok := v.(map[string]any)
	if text, isText := v.(string); isText {
		ok = strings.TrimSpace(text) == "" || json.Unmarshal([]byte(text), &arguments) == nil
	}
	if !ok && v != nil {
		return nil, errors.New(`additionalArguments must be a map, such as {"SSM_PORT": "8080"}`)
	}

	for _, name := range slices.Sorted(maps.Keys(arguments)) {
		value, ok := document.Spelled(arguments[name]).(string)
		switch {
		case !argumentName.MatchString(name) || name == "SSM_COMMAND_ID":
			// Other names, such as PATH, would let the sender choose what runs.
			return nil, fmt.Errorf("additionalArguments: the name %.64q is reserved, or is not SSM_ followed by letters, digits and _", name)
		case !ok:
			return nil, fmt.Errorf("additionalArguments: the value of %.64s must be a string", name)
		case document.HasSecretMark([]byte(value)): // hidden from the voters by JSON escapes
			return nil, fmt.Errorf("additionalArguments: the value of %.64s cannot refer to a secret", name)
		}
		env = append(env, name+"="+value)
	}
	return env, process.CheckEnv(env)
}

// merged returns the variables in first, and those in second that have other names.
func merged(first, second []string) []string {
	added := slices.DeleteFunc(slices.Clone(second), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return slices.ContainsFunc(first, func(other string) bool { return strings.HasPrefix(other, name+"=") })
	})
	return slices.Concat(first, added)
}
