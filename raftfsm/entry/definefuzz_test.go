package entry

import (
	"path"
	"strings"
	"testing"
)

func FuzzParseDefine(f *testing.F) {
	f.Add([]byte(`{"Items":[{"Name":"/app/a","Expect":1,"SHA256":"` + strings.Repeat("ab", 32) + `","Attributes":{"Type":"String"}}]}`))
	f.Add([]byte(`{"Items":[{"Name":"a","Remove":true},{"Name":"b","Labels":[{"Label":"prod","From":1,"To":2}]}]}`))
	f.Add([]byte(`{"Items":[{"Name":"a/../../b","Remove":true}]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		req, err := ParseDefine(b)
		if err != nil {
			return
		}
		seen := map[string]bool{}
		for _, item := range req.Items {
			escapes := !strings.HasPrefix(path.Clean("root/"+item.Name), "root/")
			if seen[item.Name] || escapes || item.Remove && item.SHA256 != "" {
				t.Errorf("accepted %+v", item)
			}
			seen[item.Name] = true
		}
	})
}
