package admin

import (
	"strconv"
	"testing"
)

func TestSearchLimiterCountsUsersAndNode(t *testing.T) {
	var l searchLimiter
	for range maxUserSearches {
		l.start("busy")
	}
	if l.start("busy") {
		t.Errorf("a user started more than %d searches", maxUserSearches)
	}

	for i := range maxNodeSearches - maxUserSearches {
		if !l.start(strconv.Itoa(i)) {
			t.Fatalf("the first search of user %d was refused", i)
		}
	}

	if l.start("late") {
		t.Errorf("the node started more than %d searches", maxNodeSearches)
	}

	l.finish("busy")
	if !l.start("busy") {
		t.Error("a search was refused after another had finished")
	}
}
