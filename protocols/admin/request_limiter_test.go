package admin

import (
	"strconv"
	"testing"

	"github.com/trivium-mq/trivium/protocols/admin/request"
)

func TestRequestLimiterCountsUsersAndNode(t *testing.T) {
	var l request.Limiter
	for range request.MaxUserLongRequests {
		l.Start("busy")
	}
	if l.Start("busy") {
		t.Errorf("a user started more than %d searches", request.MaxUserLongRequests)
	}

	for i := range request.MaxNodeLongRequests - request.MaxUserLongRequests {
		if !l.Start(strconv.Itoa(i)) {
			t.Fatalf("the first search of user %d was refused", i)
		}
	}

	if l.Start("late") {
		t.Errorf("the node started more than %d searches", request.MaxNodeLongRequests)
	}

	l.Finish("busy")
	if !l.Start("busy") {
		t.Error("a search was refused after another had finished")
	}
}
