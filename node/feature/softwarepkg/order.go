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

const maxVersionLength = 128

// order holds the parsed inputs of an aws:configurePackage step.
type order struct {
	name, version      string // an empty version means that none was specified, or the latest
	uninstall, inPlace bool
	env                []string // additionalArguments, as NAME=VALUE
}

// attemptDigest returns a digest of everything that determines how v is installed. The host stores it
// after a rollback, so that scheduled runs do not repeat the installation that failed.
func (o order) attemptDigest(v *version) string {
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
		case "additionalArguments", "check", "timeoutSeconds", "id":
			// These are valid, and need not be strings.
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
	case len(o.version) > maxVersionLength:
		return o, errors.New("version exceeds 128 characters")
	}

	o.env, err = parseArguments(inputs["additionalArguments"])
	if nameErr := definition.CheckPackageName(o.name); nameErr != nil {
		return o, nameErr // takes precedence over invalid arguments
	}
	return o, err
}

// parseCheck reads the optional input check, which has the same values as in a resource step.
func parseCheck(input any) (bool, error) {
	if input == nil {
		return false, nil
	}

	text := fmt.Sprint(document.Spelled(input))
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "true", "yes":
		return true, nil
	case "false", "no", "":
		return false, nil
	}
	return false, fmt.Errorf("check must be true or false, not %.64q", text)
}

// argumentMap returns the input additionalArguments, which is optional, and can be a map or a
// string with the JSON of one.
func argumentMap(input any) (arguments map[string]any, ok bool) {
	switch input := input.(type) {
	case nil:
		return nil, true
	case map[string]any:
		return input, true
	case string:
		if strings.TrimSpace(input) == "" {
			return nil, true
		}
		err := json.Unmarshal([]byte(input), &arguments)
		return arguments, err == nil
	}
	return nil, false
}

// parseArguments converts additionalArguments to environment variables: {"SSM_PORT": 8080} becomes
// SSM_PORT=8080. Its errors include no value.
func parseArguments(input any) (env []string, _ error) {
	arguments, ok := argumentMap(input)
	if !ok {
		return nil, errors.New(`additionalArguments must be a map, such as {"SSM_PORT": "8080"}`)
	}

	for _, name := range slices.Sorted(maps.Keys(arguments)) {
		value, isText := document.Spelled(arguments[name]).(string) // numbers and booleans become text
		switch {
		case !argumentName.MatchString(name) || name == "SSM_COMMAND_ID":
			// Other names, such as PATH, would let the sender choose what runs.
			return nil, fmt.Errorf("additionalArguments: the name %.64q is reserved, or is not SSM_ followed by letters, digits and _", name)
		case !isText:
			return nil, fmt.Errorf("additionalArguments: the value of %.64s must be a string", name)
		case document.HasSecretMark([]byte(value)):
			// JSON escapes can hide a reference to a secret from the voters, so check the decoded value.
			return nil, fmt.Errorf("additionalArguments: the value of %.64s cannot refer to a secret", name)
		}
		env = append(env, name+"="+value)
	}
	return env, process.CheckEnv(env)
}

// mergeEnv returns the variables in first, and those in second that have other names.
func mergeEnv(first, second []string) []string {
	added := slices.DeleteFunc(slices.Clone(second), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return slices.ContainsFunc(first, func(other string) bool { return strings.HasPrefix(other, name+"=") })
	})
	return slices.Concat(first, added)
}
