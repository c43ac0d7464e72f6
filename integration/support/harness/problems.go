package harness

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
)

// Problem is an element of the list that `trivium status` prints.
type Problem struct{ Severity, Kind, Object, Title, Message, Advice string }

// Problems returns the problems that the node lists.
func (a API) Problems() (list []Problem, err error) {
	body, err := a.Try(http.MethodGet, "problems", nil)
	if err != nil {
		return nil, err
	}
	err = json.Unmarshal([]byte(body), &list)
	return list, err
}

// NoErrors returns nil if the node answers with a list of problems that has no error.
func (a API) NoErrors() error {
	list, err := a.Problems()
	if err == nil && slices.ContainsFunc(list, func(p Problem) bool { return p.Severity == "error" }) {
		return fmt.Errorf("got the problems %+v, want no error", list)
	}
	return err
}
