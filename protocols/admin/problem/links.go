package problem

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/brokerlink"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// maxNamedLinks is how many links of a tenant get a problem of their own.
const maxNamedLinks = 100

// ofLinks returns the links from other brokers that are down. It leaves out the tenants whose home group does not answer,
// which is reported as unchecked.
func (s *Service) ofLinks(ctx context.Context) (list []Problem) {
	silent := map[kernel.Location]bool{}
	for _, t := range s.broker.View.Tenants() {
		if silent[t.Home()] {
			continue
		}

		problems, err := s.ofLinksIn(ctx, t)
		silent[t.Home()] = err != nil
		list = append(list, problems...)
	}
	return list
}

func (s *Service) ofLinksIn(ctx context.Context, t *metacache.Tenant) (list []Problem, err error) {
	ctx, cancel := s.broker.Status.WithTimeout(ctx, t.Home())
	defer cancel()

	links, isComplete, err := s.broker.Retained.Links(ctx, t)
	if err != nil {
		return nil, err
	}

	down := slices.DeleteFunc(links, func(l brokerlink.Link) bool { return l.State != brokerlink.Down })
	for _, l := range down[:min(len(down), maxNamedLinks)] {
		list = append(list, downLink(t.Name(), l))
	}

	if len(down) > maxNamedLinks {
		list = append(list, Problem{
			Kind:     Link,
			Severity: Warning,
			Tenant:   t.Name(),
			Title:    "Further links are down",
			Message:  fmt.Sprintf("%d links are down, and only the first %d are listed.", len(down), maxNamedLinks),
			Advice:   "To see them all, run: " + kernel.Command(t.Name(), []string{"link", "list"}),
		})
	}
	if !isComplete {
		list = append(list, Problem{
			Kind:     Link,
			Severity: Warning,
			Tenant:   t.Name(),
			Title:    "Some links are not checked",
			Message:  "The tenant has more links than mqtt.max_links allows, or their retained messages are too large.",
			Advice: "Delete those that you do not need, or raise that limit. To list them, run: " +
				kernel.Command(t.Name(), []string{"retained", "list"}, "$SYS/broker/connection/+/state"),
		})
	}
	return list, nil
}

func downLink(tenant string, l brokerlink.Link) Problem {
	p := Problem{
		Kind:     Link,
		Severity: Warning,
		Tenant:   tenant,
		Name:     l.ID,
		Title:    "A link is down",
		Object:   Object{LinkObject, l.ID},
		Message:  fmt.Sprintf("The broker of link '%s' is not connected, so messages from and to it have to wait.", l.ID),
		Advice: "Check that broker and its network. If it is retired, run: " +
			kernel.Command(tenant, []string{"link", "delete"}, l.ID),
		Public: Text{"Another broker has lost its link to this one.", "See which with `trivium link list`."},
	}
	if l.Since > 0 {
		p.Since = time.UnixMilli(l.Since)
	}
	return p
}
