package patch

import "errors"

func lock(string) (release func(), ok bool, err error) {
	return nil, false, errors.New("patches of Windows are not supported")
}
