package ec2

import (
	"maps"
	"net/url"
	"slices"
	"strconv"

	"fleet/node/fleet"
)

// ParseForm reads a request in EC2's query protocol. form must not have Action, Version or DryRun.
func ParseForm(form url.Values) (req Request, err error) {
	rest := maps.Clone(form)
	take := func(key string) (string, bool) {
		if values := rest[key]; len(values) == 1 {
			delete(rest, key)
			return values[0], true
		}
		return "", false
	}
	list := func(prefix, suffix string) (all []string) {
		for {
			value, found := take(prefix + "." + strconv.Itoa(len(all)+1) + suffix)
			if !found {
				return all
			}
			all = append(all, value)
		}
	}

	for _, name := range []string{"InstanceId", "Filter"} { // some SDKs send an empty list this way
		if rest.Get(name) == "" {
			take(name)
		}
	}
	req.InstanceIds = list("InstanceId", "")
	for i, name := range list("Filter", ".Name") {
		req.Filters = append(req.Filters, Filter{name, list("Filter."+strconv.Itoa(i+1)+".Value", "")})
	}

	req.NextToken, _ = take("NextToken")
	if text, found := take("MaxResults"); found {
		req.MaxResults, err = strconv.Atoi(text)
		if err != nil || req.MaxResults < 5 || req.MaxResults > 1000 {
			return req, fleet.Errorf(fleet.Invalid, "invalid MaxResults %.20q: expected 5 to 1000", text)
		}
	}

	if len(rest) > 0 {
		key := slices.Min(slices.Collect(maps.Keys(rest)))
		return req, fleet.CodeErrorf(fleet.Invalid, "UnknownParameter", "the parameter %.100q is unknown, repeated or out of sequence", key)
	}
	return req, nil
}
