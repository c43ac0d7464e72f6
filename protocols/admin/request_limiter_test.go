package admin

import (
	"strconv"
	"testing"
)

func TestRequestLimiterCountsUsersAndNode(t *testing.T) {
	var l requestLimiter
	for range maxUserLongRequests {
		l.start("busy")
	}
	if l.start("busy") {
		t.Errorf("a user started more than %d searches", maxUserLongRequests)
	}

	for i := range maxNodeLongRequests - maxUserLongRequests {
		if !l.start(strconv.Itoa(i)) {
			t.Fatalf("the first search of user %d was refused", i)
		}
	}

	if l.start("late") {
		t.Errorf("the node started more than %d searches", maxNodeLongRequests)
	}

	l.finish("busy")
	if !l.start("busy") {
		t.Error("a search was refused after another had finished")
	}
}
