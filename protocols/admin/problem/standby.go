package problem

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// deleteDelay returns how long the objects of tiered storage outlive their use, or 0 if the cluster has none.
func (s *Service) deleteDelay() time.Duration {
	if _, tiered := s.broker.View.State().Value(catalog.ObjectLocationKey); !tiered {
		return 0
	}
	return s.broker.Node.TierStatus().Settings.DeleteDelay
}

// ofDrill warns for as long as the node runs on the copy that a drill has made.
func (s *Service) ofDrill(context.Context) []Problem {
	id := &s.broker.Node.Identity
	if !id.Drill {
		return nil
	}

	const message = "This node runs on a copy that `trivium promote --drill` has made. What it confirms never reaches the real cluster."
	return []Problem{{
		Kind:     Standby,
		Severity: Warning,
		Node:     id.Node,
		Name:     "drill",
		Title:    "This is a drill",
		Message:  message,
		Advice:   "Keep production clients away. When the drill is over, stop the node and delete its data directory.",
		Public:   Text{message, askOperator},
	}}
}

// standbyProblems returns the problems of the cluster's standby.
func standbyProblems(standby *kernel.StandbyStatus, deleteDelay time.Duration) (list []Problem) {
	add := func(severity Severity, name, title, message, advice string) {
		list = append(list, Problem{
			Kind:     Standby,
			Severity: severity,
			Node:     standby.Name,
			Name:     name,
			Title:    title,
			Object:   Object{NodeObject, standby.Name},
			Message:  message,
			Advice:   advice,
		})
	}

	if standby.Switch != "" {
		add(Error, "switch", "The cluster is switching to its standby",
			fmt.Sprintf("Publishers wait, because the switch to standby %s is in the state %q.", standby.Name, standby.Switch),
			"A switch that is only sealed ends by itself within 25 s. After the handover, repeat `trivium promote` at the standby, "+
				"or see `trivium recover --lift-fence` if the standby is lost.")
		list[0].Public = Text{"Publishers wait, because the cluster is moving to another site.", askOperator}
	}

	lag, known := standby.Lag()
	if standby.State != kernel.StandbyFollowing || lag >= kernel.StandbyLagLimit {
		message := fmt.Sprintf("Standby %s is %s, and is not known to have a whole copy.", standby.Name, standby.State)
		if known {
			message = fmt.Sprintf("Standby %s is %s, and %.0f s behind.", standby.Name, standby.State, lag.Seconds())
		}
		if standby.Waiting != "" {
			message += " Cause: " + standby.Waiting + "."
		}
		add(Warning, "lag", "The standby is behind", message,
			"Check the standby and the link to it. If it is gone for good, remove it with `trivium cluster remove NODE`.")
	}

	if deleteDelay > 0 && lag >= deleteDelay/2 {
		add(Warning, "objects", "The standby may need objects that the cluster deletes",
			fmt.Sprintf("Standby %s is %.0f s behind, and tiered_storage.delete_delay is %v.", standby.Name, lag.Seconds(), deleteDelay),
			"Let the standby catch up, or raise tiered_storage.delete_delay.")
	}
	if len(standby.Warnings) > 0 {
		add(Warning, "node", "The standby needs attention",
			fmt.Sprintf("Standby %s reports: %s.", standby.Name, strings.Join(standby.Warnings, "; ")),
			"Correct this on the standby's machine before a promotion depends on it. If it lacks disk space and cannot get more, "+
				"remove it with `trivium cluster remove NODE` and start it with an empty data directory, which gives up its copy.")
	}
	return list
}
