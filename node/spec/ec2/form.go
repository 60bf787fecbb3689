package ec2

import (
	"maps"
	"net/url"
	"slices"
	"strconv"

	"fleet/node/fleet"
)

// unreadForm holds the parameters of a request that have not been read yet.
type unreadForm url.Values

// take removes a parameter and returns its value. It leaves a repeated one, for ParseForm to reject.
func (f unreadForm) take(key string) (value string, found bool) {
	values := f[key]
	if len(values) != 1 {
		return "", false
	}
	delete(f, key)
	return values[0], true
}

// takeList takes numbered parameters, such as Filter.1.Name and Filter.2.Name, up to the first gap.
func (f unreadForm) takeList(prefix, suffix string) (all []string) {
	for n := 1; ; n++ {
		value, found := f.take(prefix + "." + strconv.Itoa(n) + suffix)
		if !found {
			return all
		}
		all = append(all, value)
	}
}

// ParseForm reads a request in EC2's query protocol. form must not have Action, Version or DryRun.
func ParseForm(form url.Values) (req Request, err error) {
	rest := unreadForm(maps.Clone(form))

	// Some SDKs send an empty list as its bare name with an empty value.
	for _, name := range []string{"InstanceId", "Filter"} {
		if form.Get(name) == "" {
			rest.take(name)
		}
	}

	req.InstanceIds = rest.takeList("InstanceId", "")
	for i, name := range rest.takeList("Filter", ".Name") {
		values := rest.takeList("Filter."+strconv.Itoa(i+1)+".Value", "")
		req.Filters = append(req.Filters, Filter{Name: name, Values: values})
	}

	req.NextToken, _ = rest.take("NextToken")
	if text, found := rest.take("MaxResults"); found {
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
