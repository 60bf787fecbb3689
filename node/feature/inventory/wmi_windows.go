package inventory

import (
	"fmt"
	"strings"

	"fleet/node/system/com"
)

// queryWMI implements wmi with the local host's scripting API.
func queryWMI(class string, properties ...string) (list []record, _ error) {
	apartment, err := com.Connect()
	if err != nil {
		return nil, err
	}
	defer apartment.Close()

	c := new(com.Calls)
	service := c.Object(c.Create(apartment, "WbemScripting.SWbemLocator"), com.Method, "ConnectServer", ".", `root\cimv2`)

	// Run the query synchronously, so that a failure returns an error instead of a truncated list.
	const returnWhenComplete = int32(0)
	query := "SELECT " + strings.Join(properties, ", ") + " FROM " + class
	set := c.Object(service, com.Method, "ExecQuery", query, "WQL", returnWhenComplete)

	for _, item := range c.Items(set) {
		r := record{}
		for _, name := range properties {
			// VBScript sets both flags, and Wine requires them.
			if value := c.Invoke(item, com.Method|com.Get, name); value != nil {
				r[name] = strings.TrimSpace(fmt.Sprint(value))
			}
		}
		list = append(list, r)
	}

	if c.Err != nil {
		return nil, fmt.Errorf("query WMI for %s: %w", class, c.Err)
	}
	return list, nil
}
