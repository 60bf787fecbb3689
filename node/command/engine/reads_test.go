package engine

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/raftfsm/state"
)

// reader reads as an operator. In requests and results, @a is the ID of host a, and @cmd that of a command.
type reader struct {
	*world
	who   fleet.OperatorName
	cmd   fleet.CommandID
	asked []string // the hosts whose presence the last read asked for
}

// newReader adds the operator wes, who can read the hosts with role=web and the parameters below /app/web.
func newReader(t *testing.T) *reader {
	w := newWorld(t)
	rules := []fleet.AccessRule{
		{Operations: []string{policy.Read}, Labels: map[string]string{"role": "web"}},
		{Operations: []string{policy.Read}, Paths: []string{"/app/web"}},
	}
	w.define("ada", fleet.RoleType, "web", string(policy.Encode(&fleet.AccessRole{Rules: rules})))
	w.write(func(txn *state.Txn) {
		txn.PutOperator(&fleet.Operator{
			Name: "wes", Keys: []fleet.PublicKey{key("wes").Public()}, Roles: []string{"web"}, Created: w.stamp(),
		})
	})
	return &reader{world: w, who: "ada"}
}

func (r *reader) expand(text string) string {
	text = strings.ReplaceAll(text, "@cmd", string(r.cmd))
	for _, host := range []string{"a", "b", "c", "v", "x"} {
		text = strings.ReplaceAll(text, "@"+host, string(nodeID(host)))
	}
	return text
}

func (r *reader) read(api, request string) (runbook.Value, error) {
	r.t.Helper()
	var data any
	decoder := json.NewDecoder(strings.NewReader(r.expand(request)))
	decoder.UseNumber()
	testcheck.NoError(r.t, decoder.Decode(&data))
	owner, err := r.view().PrincipalNamed(r.who, r.stamp())
	testcheck.NoError(r.t, err)

	r.asked = nil
	offline := func(id fleet.NodeID) bool {
		r.asked = append(r.asked, r.view().NodeName(id))
		return r.view().NodeName(id) == r.offline
	}
	platform := func(id fleet.NodeID) string { return r.platforms[r.view().NodeName(id)] }

	in := Input{Time: r.now.UnixNano(), Offline: offline, Platform: platform}
	reading := newRunbookRun(&run{View: r.view(), owner: owner, in: in})
	return reading.read(api, data)
}

// is compares a whole response.
func (r *reader) is(api, request string, origin runbook.Origin, want string) {
	r.t.Helper()
	v, err := r.read(api, request)
	if got := string(r.json(v.Data)); err != nil || got != r.expand(want) || v.Origin != origin {
		r.t.Errorf("%s %s: %v\ngot  %d %s\nwant %d %s", api, request, err, v.Origin, got, origin, r.expand(want))
	}
}

// has compares the sorted values of a field, at any depth.
func (r *reader) has(api, request, field, want string) {
	r.t.Helper()
	v, err := r.read(api, request)
	if got := strings.Join(slices.Sorted(slices.Values(fieldValues(v.Data, field))), " "); err != nil || got != r.expand(want) {
		r.t.Errorf("%s %s: got %s %q and %v, want %q", api, request, field, got, err, want)
	}
}

func fieldValues(v any, field string) (found []string) {
	items, _ := v.([]any)
	if fields, ok := v.(map[string]any); ok {
		items = slices.Collect(maps.Values(fields))
		if fields[field] != nil {
			found = append(found, fmt.Sprint(fields[field]))
		}
	}
	for _, item := range items {
		found = append(found, fieldValues(item, field)...)
	}
	return found
}

func (r *reader) fails(api, request string, kind fleet.Kind, part string) {
	r.t.Helper()
	_, err := r.read(api, request)
	testcheck.Error(r.t, err, kind, part)
}

// Every read that a runbook may name is served, and rejects what it would otherwise silently ignore.
func TestReadRequests(t *testing.T) {
	if served := slices.Sorted(maps.Keys(readOperations)); !slices.Equal(served, runbook.Reads) {
		t.Errorf("runbook.Reads is %v, but %v are served", runbook.Reads, served)
	}

	r := newReader(t)
	for _, api := range runbook.Reads {
		r.fails(api, `{"Colour":1}`, fleet.Invalid, `unknown key "Colour"`)
		r.fails(api, `{"NextToken":"x"}`, fleet.Invalid, "NextToken is not supported")
	}

	r.fails("SendCommand", `{}`, fleet.Invalid, `unsupported operation "SendCommand"`)
	r.fails("GetParameter", `{"Name":"a","WithDecryption":"perhaps"}`, fleet.Invalid, "WithDecryption")
	r.fails("GetParameter", `{"Name":["a","b"]}`, fleet.Invalid, "Name")
}

// A runbook reads hosts and their labels with SSM's filters. Hosts outside the operator's roles are left
// out.
func TestReadHosts(t *testing.T) {
	const api = "DescribeInstanceInformation"
	r := newReader(t)
	r.offline = "b"
	r.host("c", definition.PatchGroup, "1")
	r.host("v", "role", "web")

	r.is(api, `{"InstanceInformationFilterList":[{"key":"InstanceIds","valueSet":["@v"]}]}`, fleet.FromHost,
		`{"InstanceInformationList":[{"ComputerName":"v","IPAddress":"10.0.0.1","InstanceId":"@v","Name":"v","PingStatus":"Online",`+
			`"RegistrationDate":"2026-01-01T00:00:00.000Z","ResourceType":"ManagedInstance"}]}`)

	for filters, want := range map[string]string{
		``: "a b c v",
		`{"Key":"InstanceIds","Values":["@a",["b","@x","a"]," C "]}`:                       "a b c",
		`{"Key":"InstanceIds","Values":["a","b"]},{"Key":"SourceIds","Values":["@b","c"]}`: "b",
		`{"Key":"tag:role","Values":"web"},{"Key":"PingStatus","Values":["Online"]}`:       "a v",
		`{"Key":"PingStatus","Values":["ConnectionLost"]}`:                                 "b",
		`{"Key":"tag:Patch Group","Values":[1]}`:                                           "c",
		`{"Key":"tag-key","Values":["Patch Group"]}`:                                       "c",
		`{"Key":"ResourceType","Values":["EC2Instance"]}`:                                  "",
	} {
		r.has(api, `{"MaxResults":"2","Filters":[`+filters+`]}`, "Name", want)
	}

	// Presence is asked for only after the other filters have applied.
	r.has(api, `{"Filters":[{"Key":"PingStatus","Values":["Online"]},{"Key":"tag:role","Values":["db"]}]}`, "Name", "c")
	if !slices.Equal(r.asked, []string{"c"}) {
		t.Errorf("asked for the presence of %v, want only c", r.asked)
	}

	r.fails(api, `{"Filters":[{"Key":"InstanceIds","Values":["@x"]},{"Key":"PlatformType","Values":["Linux"]}]}`,
		fleet.Invalid, `unsupported host filter "PlatformType"`)
	r.fails(api, `{"Filters":[{"Key":"PingStatus","Values":["online"]}]}`, fleet.Invalid, `invalid PingStatus "online"`)
	r.fails(api, `{"Filters":[{"Key":"InstanceIds","Values":[]}]}`, fleet.Invalid, `"InstanceIds" has 0 values`)

	r.is("ListTagsForResource", `{"ResourceType":"ManagedInstance","ResourceId":"c"}`, fleet.FromFleet,
		`{"TagList":[{"Key":"PatchGroup","Value":"1"},{"Key":"role","Value":"db"}]}`)
	r.fails("ListTagsForResource", `{"ResourceType":"Document","ResourceId":"c"}`, fleet.Invalid, `ResourceType "Document"`)

	r.who = "wes"
	r.has(api, `{}`, "Name", "a b")
	r.has(api, `{"Filters":[{"Key":"InstanceIds","Values":["@a","@c","c","V"]}]}`, "Name", "a")
	r.has("ListTagsForResource", `{"ResourceType":"ManagedInstance","ResourceId":"@a"}`, "Value", "web")
	r.fails("ListTagsForResource", `{"ResourceType":"ManagedInstance","ResourceId":"@c"}`, fleet.NotFound, `operator "wes" may not read it`)

	// A list that is too long, or a name that is ambiguous, is an error.
	r.who = "ada"
	r.write(func(txn *state.Txn) {
		for i := range runbook.MaxListed {
			txn.PutNode(&fleet.Node{ID: fleet.NodeID(fmt.Sprintf("mi-%017x", i)), Name: "twin", Key: fleet.PublicKey{byte(i), byte(i >> 8)}})
		}
	})
	r.fails(api, `{}`, fleet.TooLarge, "more than 1000 hosts")
	r.has(api, `{"Filters":[{"Key":"InstanceIds","Values":["twin"]}]}`, "Name", strings.TrimSpace(strings.Repeat("twin ", runbook.MaxListed)))
	r.fails("ListTagsForResource", `{"ResourceType":"ManagedInstance","ResourceId":"twin"}`, fleet.Conflict, "use an ID")
}

// Of a host's description, only the ID and the presence come from the fleet; the host chooses the rest. If
// a host's output shaped the request, nothing in the response is trusted.
func TestOriginOfHostReads(t *testing.T) {
	response, err := newReader(t).read(describeHosts, `{}`)
	testcheck.NoError(t, err)
	s := &runbook.Step{Name: "s", Used: []string{"InstanceInformationList"}}
	for _, field := range []string{"InstanceId", "PingStatus", "Name", "ComputerName", "IPAddress"} {
		s.Outputs = append(s.Outputs, runbook.Output{Name: field, Selector: "$.." + field, Type: document.StringList})
	}

	for request, want := range map[runbook.Origin][]string{fleet.FromPerson: {"s.InstanceId", "s.PingStatus"}, fleet.FromHost: nil} {
		outputs, err := s.Results(response)
		testcheck.NoError(t, err)
		trustCommitted(outputs, s, response.Data, request)
		maps.DeleteFunc(outputs, func(_ string, v runbook.Value) bool { return v.Origin == fleet.FromHost })

		if got := slices.Sorted(maps.Keys(outputs)); !slices.Equal(got, want) {
			t.Errorf("with a request of origin %d, got %v, want %v", request, outputs, want)
		}
		if want != nil && outputs[want[0]].Origin != fleet.FromFleet {
			t.Errorf("%s has the origin %d, want %d", want[0], outputs[want[0]].Origin, fleet.FromFleet)
		}
	}
}

// A runbook reads the parameters within its operator's paths, but never the value of a secret.
func TestReadParameters(t *testing.T) {
	r := newReader(t)
	put := func(name, value string) {
		r.define("ada", definition.Parameter, name, value, definition.ParameterType, definition.TypeString)
	}
	put("/app/web/port", "80")
	r.wait(1500 * time.Millisecond)
	put("/app/web/port", "81")
	put("/app/web/gone", "x")
	r.define("ada", definition.Parameter, "/app/web/gone", "")
	r.define("ada", definition.Parameter, "/app/key", "ciphertext", definition.ParameterType, definition.TypeSecureString)
	for i := range 70 {
		put(fmt.Sprint("/app/db/", i), "x")
	}

	r.is("GetParameter", `{"Name":"/app/web/port","WithDecryption":"True"}`, fleet.FromFleet,
		`{"Parameter":{"ARN":"arn:aws:ssm:fleet:000000000000:parameter/app/web/port",`+
			`"DataType":"text","LastModifiedDate":"2026-01-01T00:00:01.500Z","Name":"/app/web/port","Type":"String","Value":"81","Version":2}}`)
	r.has("GetParameter", `{"Name":"/app/web/port:1"}`, "Value", "80")
	r.fails("GetParameter", `{"Name":"/app/web/gone"}`, fleet.NotFound, "not found")
	r.has("GetParameters", `{"Names":["/app/web/port","/app/web/gone"]}`, "InvalidParameters", "[/app/web/gone]")
	r.has("GetParametersByPath", `{"Path":"/app/db","MaxResults":1}`, "Value", strings.TrimSpace(strings.Repeat("x ", 70)))

	for api, request := range map[string]string{
		"GetParameter":        `"Name":"/app/key"`,
		"GetParameters":       `"Names":["/app/key"]`,
		"GetParametersByPath": `"Path":"/app"`,
	} {
		r.who = "ada"
		r.has(api, "{"+request+"}", "Value", "sealed:"+fleet.Sum([]byte("ciphertext")).String())
		r.fails(api, "{"+request+`,"WithDecryption":true}`, fleet.Invalid, "cannot read the secret /app/key")
	}

	r.who = "wes"
	r.has("GetParametersByPath", `{"Path":"/app","Recursive":true}`, "Name", "/app/web/port")
	r.has("GetParametersByPath", `{"Path":"/","Recursive":true}`, "Name", "/app/web/port")
	r.fails("GetParametersByPath", `{"Path":"/app/db"}`, fleet.Denied, "/app/db")
	r.fails("GetParameters", `{"Names":["/app/web/port","/app/db/1"]}`, fleet.Denied, "/app/db/1")
	for _, name := range []string{"/app/db/1", "/app/db/missing", "/app"} {
		r.fails("GetParameter", `{"Name":"`+name+`"}`, fleet.Denied, name)
	}

	r.who = "ada"
	for i := range 17 {
		put(fmt.Sprint("/big/", i), strings.Repeat("x", 64<<10))
	}
	r.fails("GetParametersByPath", `{"Path":"/big"}`, fleet.TooLarge, "use a longer Path")
}

// Change freezes stand for SSM's calendars. Adjacent and overlapping periods count as one.
func TestReadCalendar(t *testing.T) {
	const api = "GetCalendarState"
	r := newReader(t)
	day := func(n int) string { return fmt.Sprintf("2026-01-%02dT00:00:00Z", n) }
	period := func(from, until int) string { return `{"From":"` + day(from) + `","Until":"` + day(until) + `"}` }
	r.define("ada", fleet.FreezeType, "sale", `{"Windows":["w"],"Periods":[`+period(9, 10)+","+period(2, 4)+`]}`)
	r.define("ada", fleet.FreezeType, "audit", `{"Periods":[`+period(4, 7)+","+period(5, 6)+`]}`)

	r.is(api, `{"CalendarNames":["arn:aws:ssm:us-east-2:123456789012:document/sale"]}`, fleet.FromFleet,
		`{"AtTime":"`+day(1)+`","NextTransitionTime":"`+day(2)+`","State":"OPEN"}`)

	r.wait(24 * time.Hour)
	r.is(api, `{"CalendarNames":"sale"}`, fleet.FromFleet, `{"AtTime":"`+day(2)+`","NextTransitionTime":"`+day(4)+`","State":"CLOSED"}`)
	r.has(api, `{"CalendarNames":["sale","audit"]}`, "NextTransitionTime", day(7))
	r.is(api, `{"CalendarNames":["sale"],"AtTime":"2026-01-10T01:00:00+01:00"}`, fleet.FromFleet, `{"AtTime":"`+day(10)+`","State":"OPEN"}`)

	r.fails(api, `{"CalendarNames":["sale"],"AtTime":"soon"}`, fleet.Invalid, `AtTime "soon"`)
	r.fails(api, `{"CalendarNames":["sale","typo"]}`, fleet.NotFound, `"typo" not found`)
	r.fails(api, `{}`, fleet.Invalid, "CalendarNames is required")

	r.who = "wes"
	r.fails(api, `{"CalendarNames":["sale"]}`, fleet.Denied, "may not read change freeze")
	r.operator("olga")
	r.who = "olga"
	r.has(api, `{"CalendarNames":["sale"]}`, "State", "CLOSED")
}

// A runbook sees a command as if it had only the hosts that its operator may read, and a success that the
// host did not sign as a failure.
func TestReadCommands(t *testing.T) {
	const all, list, get = `{"CommandId":"@cmd"}`, "ListCommandInvocations", "GetCommandInvocation"
	r := newReader(t)
	r.put("ada", task{Targets: targets{named("a", "b", "c")}})
	r.tick(time.Hour)
	c := r.command()
	r.cmd = c.ID

	r.has("ListCommands", all, "RequestedDateTime", "2026-01-01T01:00:00.000Z")
	r.must(r.result(c, "a", "a", fleet.Success))
	r.has("ListCommands", all, "Status", "InProgress")
	r.must(r.result(c, "b", "b", fleet.Success))

	// The hosts that wes may read have both succeeded.
	r.who = "wes"
	r.has("ListCommands", all, "Status", "Success")
	r.has("ListCommands", all, "TargetCount", "2")
	r.has("ListCommands", `{"CommandId":"@cmd","InstanceId":"@c"}`, "Status", "")
	r.has(list, all, "InstanceName", "a b")
	r.fails(get, `{"CommandId":"@cmd","InstanceId":"@c"}`, fleet.NotFound, "was not sent to")

	r.operator("olga")
	r.who = "olga"
	r.fails("ListCommands", all, fleet.NotFound, `operator "olga" may not read it`)

	// The leader forges the success of c.
	r.who = "ada"
	r.must(r.result(c, "c", "v", fleet.Success))
	r.is(get, `{"CommandId":"@cmd","InstanceId":"a"}`, fleet.FromHost,
		`{"CommandId":"@cmd","Comment":"window w: t1","DocumentName":"`+c.DocumentName+`","DocumentVersion":"1",`+
			`"ExecutionElapsedTime":"","ExecutionEndDateTime":"","ExecutionStartDateTime":"2026-01-01T01:00:00.000Z",`+
			`"InstanceId":"@a","ResponseCode":0,"Status":"Success","StatusDetails":"Success"}`)
	r.has(get, `{"CommandId":"@cmd","InstanceId":"@c"}`, "Status", "Failed")
	r.has(list, `{"CommandId":"@cmd","Filters":[{"key":"Status","value":"Success"}]}`, "InstanceName", "a b")
	r.has("ListCommands", `{"CommandId":"@cmd","InstanceId":"@a"}`, "Status", "Failed")
	r.has("ListCommands", `{"CommandId":"@cmd","Filters":[{"key":"Status","value":"Success"}]}`, "Status", "")
	if status, _ := r.command().Status(); status != "Success" {
		t.Errorf("a read changed the stored status to %s, want Success", status)
	}

	r.fails("ListCommands", `{}`, fleet.Invalid, "CommandId")
	r.fails("ListCommands", `{"CommandId":"@cmd","Filters":[{"key":"Colour","value":"x"}]}`, fleet.Invalid, `"Colour"`)
	r.fails(list, `{"CommandId":"@cmd","Details":true}`, fleet.Invalid, "Details is not supported")
	r.fails(get, `{"CommandId":"@cmd","InstanceId":"@a","PluginName":"x"}`, fleet.Invalid, "PluginName is not supported")
	r.fails(get, all, fleet.Invalid, "InstanceId is required")
}

// A runbook can read the status of another run of a runbook, but not that of a window.
func TestReadAutomation(t *testing.T) {
	const api = "GetAutomationExecution"
	r := newReader(t)
	r.write(func(txn *state.Txn) {
		txn.PutExecution(&state.Execution{Execution: fleet.Execution{
			ID: "1", Type: fleet.RunbookType, Name: "deploy", Version: 2, Status: fleet.ExecutionWaiting, Started: r.stamp(),
		}})
		txn.PutExecution(&state.Execution{Execution: fleet.Execution{ID: "2", Type: fleet.WindowType, Name: "w", Status: fleet.ExecutionSuccess}})
	})

	r.is(api, `{"AutomationExecutionId":"1"}`, fleet.FromFleet,
		`{"AutomationExecution":{"AutomationExecutionId":"1","AutomationExecutionStatus":"Waiting",`+
			`"DocumentName":"deploy","DocumentVersion":"2","ExecutionStartTime":"2026-01-01T00:00:00.000Z"}}`)
	r.fails(api, `{"AutomationExecutionId":"2"}`, fleet.NotFound, `run "2"`)

	r.who = "wes"
	r.fails(api, `{"AutomationExecutionId":"1"}`, fleet.NotFound, `operator "wes" may not read it`)
}
