package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/metasvc/version"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// joinPause is the delay between rounds of join attempts.
	joinPause = 500 * time.Millisecond
	// joinQuiet is how long the other nodes may take to start before a warning is logged.
	joinQuiet = 2 * time.Second
	// bootstrapAfter is how long the first seed waits for unreachable seeds before it
	// bootstraps with a majority.
	bootstrapAfter = 3 * time.Second
	// announceTime is how long a restarting member waits for its peers.
	announceTime = 3 * time.Second
	// A joining node sends heartbeats every joinHeartbeatInterval, for at most
	// joinHeartbeatTime, because each step of the join waits for its status.
	joinHeartbeatInterval = 100 * time.Millisecond
	joinHeartbeatTime     = 10 * time.Second
)

// JoinResponse is the result of a successful join.
type JoinResponse struct {
	Cluster string
	Secret  []byte
	Version version.Number // the cluster version
}

// Join contacts the seeds until the node is admitted or ctx ends. The leaders then add the
// node to their Raft groups. The caller must persist the JoinResponse before opening the
// groups; until then the join can be repeated.
//
// A standby or a former member (Config.Former) never bootstraps. Neither does a node that has met a member,
// now or during an earlier start. Errors are a [*Refusal] (see [Final]) or [ErrBootstrap].
func (mgr *Manager) Join(ctx context.Context) (JoinResponse, error) {
	others, first := mgr.seeds()
	// Only the first seed may create the cluster, so that nodes that start together do not create one each.
	first = first && mgr.cfg.Former == nil && !mgr.isStandby()
	if len(others) == 0 && mgr.isStandby() {
		return JoinResponse{}, &Refusal{Code: transport.CodeStandby, Reason: "a standby needs the address of another node in cluster.join"}
	}
	if len(others) == 0 && mgr.cfg.Former != nil {
		return JoinResponse{}, errors.New("cluster: cannot rejoin: no seeds are configured (cluster.join)")
	}

	if len(others) == 0 {
		members, err := mgr.awaitExistingCluster(ctx)
		if err != nil {
			return JoinResponse{}, err
		}
		others, first = members, false
	}

	start, logged := time.Now(), lastLogged{}
	for {
		w, err := mgr.askToJoin(ctx, others)
		if err == nil {
			mgr.updateSelf(func(id *Identity) { id.Cluster = w.Cluster })
			mgr.SetVersion(w.Version)
			mgr.joined.Store(true)
			return w, nil
		}
		if mgr.final(err) {
			return JoinResponse{}, err
		}

		// A member that has contacted this node proves that a cluster exists, even if no seed answers.
		select {
		case p := <-mgr.contacted:
			if err := mgr.peerCache.meet(p); err != nil {
				return JoinResponse{}, err
			}
		default:
		}

		if mgr.cfg.Former != nil {
			err = fmt.Errorf("%w; this node waits to rejoin and keeps its former data; "+
				"do not empty its data directory, which may hold the last copy; "+
				"if a majority of the nodes waits like this, stop one and run trivium recover --force-new-cluster --accept-loss", err)
		} else if mgr.peerCache.hasMet() {
			err = fmt.Errorf("%w; this node has met a member of an existing cluster and waits for it; "+
				"if that member is a promoted standby, name it in cluster.join; "+
				"to start a new cluster instead, empty this node's data directory", err)
		} else if first && !memberAnswered(err) {
			// The node creates a cluster at once if all other seeds say that they are in none. If some seeds
			// are unreachable, it waits for them first, and then needs a majority of the seeds, including
			// itself.
			n := countNonMembers(err)
			most := n+1 > (len(others)+1)/2
			if n == len(others) || (most && time.Since(start) >= bootstrapAfter) {
				return JoinResponse{}, ErrBootstrap
			}
		}

		if time.Since(start) >= joinQuiet && logged.due(err) {
			mgr.log.Warn().Err(err).Msg("failed to join the cluster; retrying")
		}
		if !wakeup.Sleep(ctx, joinPause) {
			return JoinResponse{}, fmt.Errorf("cluster: join: %w (%w)", ctx.Err(), err)
		}
	}
}

// SetBootstrapped records the ID and secret of the cluster that this node has bootstrapped
// after ErrBootstrap.
func (mgr *Manager) SetBootstrapped(cluster string, secret []byte) {
	mgr.updateSelf(func(id *Identity) { id.Cluster, id.Raft = cluster, id.Node })
	mgr.SetVersion(mgr.cfg.ClusterVersion)
	mgr.secret.Store(&secret)
}

func (mgr *Manager) updateSelf(fn func(*Identity)) {
	for {
		old := mgr.self.Load()
		id := *old
		fn(&id)
		if mgr.self.CompareAndSwap(old, &id) {
			return
		}
	}
}

// seeds returns the seeds other than this node, and whether this node is the first seed.
func (mgr *Manager) seeds() (others []string, first bool) {
	self := mgr.Self().Address
	for i, s := range mgr.cfg.Seeds {
		if s == self {
			first = first || i == 0
			continue
		}
		if !slices.Contains(others, s) {
			others = append(others, s)
		}
	}
	return others, first
}

// errMember wraps an error returned by a cluster member, or by a node that has met one.
type errMember struct{ error }

func (e errMember) Unwrap() error { return e.error }

func memberAnswered(err error) bool {
	_, ok := errors.AsType[errMember](err)
	return ok
}

// errNonMember wraps an error returned by a node that has not joined any cluster.
type errNonMember struct{ error }

func (e errNonMember) Unwrap() error { return e.error }

// countNonMembers counts the errNonMember errors in a joined error.
func countNonMembers(err error) (n int) {
	all, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return 0
	}
	for _, err := range all.Unwrap() {
		if _, ok := errors.AsType[errNonMember](err); ok {
			n++
		}
	}
	return n
}

// askToJoin tries each seed, following leader redirects, until one admits this node.
func (mgr *Manager) askToJoin(ctx context.Context, seeds []string) (JoinResponse, error) {
	var errs []error
	asked := map[string]bool{}
	for ask := slices.Clone(seeds); len(ask) > 0; ask = ask[1:] {
		address := ask[0]
		if asked[address] || len(asked) > catalog.MaxNodes {
			continue
		}

		asked[address] = true
		w, leader, err := mgr.askOne(ctx, address)
		switch {
		case err == nil && leader == "":
			return w, nil
		case err == nil:
			ask = append(ask, leader)
			err = errMember{fmt.Errorf("%s redirects to the leader at %s", address, leader)}
		case mgr.final(err):
			return JoinResponse{}, err
		}
		errs = append(errs, err)
	}

	return JoinResponse{}, errors.Join(errs...)
}

func (mgr *Manager) askOne(ctx context.Context, address string) (w JoinResponse, leader string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*heartbeatTimeout)
	defer cancel()

	req := &clusterpb.JoinRequest{Listeners: mgr.cfg.Listeners, Version: mgr.cfg.Version, Zone: mgr.cfg.Zone}
	seeds, _ := mgr.seeds()
	req.WithoutSeeds = len(seeds) == 0
	req.ObjectLocation = mgr.cfg.ObjectLocation
	if f := mgr.cfg.Former; f != nil {
		req.Former = &clusterpb.Former{Raft: f.Raft, Incarnation: f.Incarnation, Cluster: f.Cluster}
	}
	reply, who, err := call(ctx, mgr, "", address, clusterpb.NodeClient.Join, req)
	if who.Cluster != "" {
		if err := mgr.peerCache.meet(peer{Node: who.Node, Raft: who.Raft, Address: who.Address}); err != nil {
			return JoinResponse{}, "", errMember{err}
		}
	}

	switch {
	case err == nil && reply.Refused != nil:
		err = decodeRefusal(reply.Refused, "")
	case err == nil && reply.Leader != "":
		return JoinResponse{}, reply.Leader, nil
	case err == nil: // the leader gets this node's first heartbeats
		err = mgr.peerCache.set(reply.Cluster,
			[]peer{{Node: who.Node, Raft: who.Raft, Incarnation: who.Incarnation, Address: who.Address}})
		mgr.settings.heartbeat.Store(reply.Heartbeat)
		return JoinResponse{Cluster: reply.Cluster, Secret: reply.Secret, Version: version.Number(reply.ClusterVersion)}, "", err
	}

	switch {
	case who.Cluster != "" || reply.GetMetMember():
		err = errMember{err}
	case who.Node != "":
		err = errNonMember{err}
	}
	return JoinResponse{}, "", err
}

// Join implements clusterpb.NodeServer.
func (s service) Join(ctx context.Context, req *clusterpb.JoinRequest) (*clusterpb.JoinReply, error) {
	from, err := callerOf(ctx)
	if err != nil {
		return nil, err
	}

	leader, err := s.answerJoin(ctx, from, req)
	switch {
	case err != nil:
		return &clusterpb.JoinReply{Refused: encodeRefusal(err), MetMember: s.peerCache.hasMet()}, nil
	case leader != "":
		return &clusterpb.JoinReply{Leader: leader}, nil
	}

	settings := s.settings.effective(s.replicas.Load().Catalog.State())
	self := s.Self()
	return &clusterpb.JoinReply{
		Cluster:        self.Cluster,
		Secret:         s.sharedSecret(),
		Heartbeat:      int64(settings.Heartbeat),
		ClusterVersion: self.Versions.Current,
	}, nil
}

// answerJoin admits a node if this node leads the catalog, and otherwise returns the leader's
// address.
func (mgr *Manager) answerJoin(ctx context.Context, from Identity, req *clusterpb.JoinRequest) (redirect string, err error) {
	self, r := mgr.Self(), mgr.replicas.Load()
	if self.Cluster == "" || r == nil {
		return "", &Refusal{Code: transport.CodeStarting, Reason: fmt.Sprintf("node %s is not ready yet", self.Node)}
	}
	if from.Cluster != "" && from.Cluster != self.Cluster {
		return "", errClusterMismatch(self, from)
	}
	if err := checkVersions(self, from); err != nil {
		return "", err
	}

	if req.WithoutSeeds && mgr.cfg.Promoted {
		return "", errJoinsUnasked(self, from)
	}

	// A node that joined now would stop with this cluster. The refusal is not final, so the node asks its other seeds,
	// one of which may be the promoted standby.
	if r.Catalog.State().LastSwitch().Active() {
		return "", &Refusal{Code: transport.CodeOther, Reason: "the cluster is switching to its standby, and admits no node"}
	}
	if leads, leader := r.group(metasvc.CatalogGroup).Raft.Leader(); !leads {
		address, err := mgr.resolve(leader)
		if leader == "" || leader == self.Raft || err != nil {
			return "", &Refusal{Code: transport.CodeNotLeader, Reason: "the catalog has no leader"}
		}
		return address, nil
	}

	if from.Node == "" || from.Raft == "" || from.Incarnation == "" || strings.ContainsAny(from.Node+from.Raft, "\x00/") {
		return "", errors.New("missing or invalid node name")
	}
	if err := cmp.Or(checkJoin(req, from), checkStandbyJoin(r.Catalog.State(), from, req)); err != nil {
		return "", err
	}

	// A rejoining node's former identity is removed first, so that the check below sees the result.
	if req.Former != nil {
		if err := mgr.replace(ctx, from, req.Former); err != nil {
			return "", err
		}
	}
	if err := mgr.checkMembership(from); err != nil {
		return "", err
	}
	// The leaders will dial the advertised address, so a node that is unreachable there is not admitted.
	if err := mgr.reach(ctx, from); err != nil {
		return "", unreachable(from, err)
	}

	ops := []catalog.Op{catalog.PutNode{Node: catalog.Node{
		ID:          from.Node,
		Raft:        from.Raft,
		Incarnation: from.Incarnation,
		Address:     from.Address,
		Listeners:   sortedListeners(req.Listeners),
		Version:     req.Version,
		Supports:    supported(from),
		Zone:        req.Zone,
	}}}
	if !transport.IsStandby(from.Raft) {
		ops = append(ops, ClearIntendedSize())
	}
	_, err = r.Catalog.Do(ctx, ops...)
	return "", err
}

// Limits on the data in a join request, which every node stores and displays.
const (
	maxFieldBytes = 255 // bytes per string
	maxListeners  = 32
)

// checkJoin returns an error if a request exceeds the limits or has unprintable characters.
func checkJoin(r *clusterpb.JoinRequest, from Identity) error {
	if len(r.Listeners) > maxListeners {
		return fmt.Errorf("too many listeners: %d (limit %d)", len(r.Listeners), maxListeners)
	}
	reported := []string{from.Node, from.Incarnation, from.Address, r.Version, r.Zone}
	for name, address := range r.Listeners {
		reported = append(reported, name, address)
	}
	for _, s := range reported {
		if len(s) > maxFieldBytes || strings.ContainsFunc(s, func(c rune) bool {
			return c == unicode.ReplacementChar || !unicode.IsPrint(c)
		}) {
			return fmt.Errorf("%.64q is too long or has unprintable characters", s)
		}
	}
	return nil
}

// asRefusal converts an error to a Refusal.
func asRefusal(err error) *Refusal {
	if r, ok := errors.AsType[*Refusal](err); ok {
		return r
	}
	code := transport.CodeOther
	switch kernel.CodeOf(err) {
	case kernel.CodeExists:
		code = transport.CodeIncarnation
	case kernel.CodeNotAllowed:
		code = transport.CodeRemoved
	case kernel.CodeUnavailable, kernel.CodeUnknown:
		code = transport.CodeNotLeader
	}
	return &Refusal{Code: code, Reason: err.Error()}
}

// reach returns an error if a node is not reachable at its advertised address.
func (mgr *Manager) reach(ctx context.Context, id Identity) error {
	ctx, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	c, who, err := mgr.mux.Dial(ctx, id.Address, transport.Hello{Kind: transport.KindRPC, To: id.Raft})
	if err != nil {
		return err
	}
	_ = c.Close()
	if who.Boot != id.Boot {
		return errDuplicateNode(who, id)
	}
	return nil
}

func unreachable(id Identity, err error) *Refusal {
	return &Refusal{
		Code: transport.CodeUnreachable,
		Reason: fmt.Sprintf("node %s is unreachable at its advertised address %s (cluster.advertise): %v",
			id.Node, id.Address, err),
	}
}

// Announce tells the peers that this member has restarted, and at which address. It
// returns a [*Refusal] if the node is no longer a member, another process uses its
// identity, its cluster was replaced, or all seeds belong to another cluster. Unreachable peers are not an error;
// status heartbeats inform them later.
func (mgr *Manager) Announce(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, announceTime)
	defer cancel()

	type target struct{ raft, address string }
	var targets []target
	for _, p := range mgr.peerCache.list() {
		targets = append(targets, target{p.Raft, p.Address})
	}

	seeds, _ := mgr.seeds()
	for _, s := range seeds {
		targets = append(targets, target{"", s})
	}

	answers := make(chan error, len(targets))
	var fencing sync.Map // Raft IDs of the members that claim to have replaced the cluster
	for _, t := range targets {
		mgr.work.Go(func() {
			err := mgr.exchange(ctx, t.raft, t.address)
			if Replaced(err) {
				fencing.Store(t.raft, true)
			}
			r, ok := errors.AsType[*Refusal](err)
			if !ok || (!(expelled(r) && r.From != "") && !(Final(r) && t.raft == "")) {
				err = nil // another cluster at a cached address is irrelevant; at a seed address it may matter
			}
			if err != nil && r.Code == transport.CodeCluster && mgr.mayBeFormerMember(t.address) {
				err = nil
			}
			answers <- err
		})
	}

	var refused error
	var foreign []error
	for range targets {
		err := <-answers
		if r, _ := errors.AsType[*Refusal](err); r != nil && r.Code == transport.CodeCluster {
			foreign = append(foreign, err)
		} else if err != nil {
			refused = err
		}
	}

	for _, p := range mgr.peerCache.list() { // only now, when the other peers have answered
		if _, claims := fencing.Load(p.Raft); !claims {
			continue
		}
		if fence := mgr.confirmFence(p); fence != nil {
			return fence
		}
	}
	return mgr.checkForeignSeeds(refused, foreign, len(seeds))
}

// checkForeignSeeds fails only if every seed belongs to another cluster. A single seed may
// have lost its disk and bootstrapped a new cluster, which must not keep the remaining
// members from starting.
func (mgr *Manager) checkForeignSeeds(refused error, foreign []error, seeds int) error {
	if refused == nil && len(foreign) > 0 && len(foreign) == seeds {
		return foreign[0]
	}
	for _, err := range foreign {
		mgr.log.Error().Err(err).
			Msg("a seed in cluster.join belongs to another cluster, probably after it started with an empty data directory; " +
				"stop it and check which data is current")
	}
	return refused
}

// JoinComplete returns a channel that is closed once this node has its place in the catalog
// and, after Join, votes in the data groups that were assigned to it and leads those that
// were created for it. Until then the cluster tolerates fewer failures than its size suggests.
func (mgr *Manager) JoinComplete() <-chan struct{} { return mgr.joinComplete }

func (mgr *Manager) joinDone() bool {
	select {
	case <-mgr.joinComplete:
		return true
	default:
		return false
	}
}

// observeJoin closes the JoinComplete channel when the join is complete. Only the reconciler
// calls it.
func (mgr *Manager) observeJoin(v *view) {
	if mgr.joinDone() {
		return
	}
	own := v.replica(v.self, metasvc.CatalogGroup)
	inCatalog := slices.Contains(own.Voters, v.self) || (isMember(own, v.self) && len(own.Voters) >= catalogVoters)
	if mgr.isStandby() || (inCatalog && (!mgr.joined.Load() || v.placed())) {
		close(mgr.joinComplete)
	}
}

// placed reports whether the planner has considered this node and the node has taken up its
// replicas.
func (v *view) placed() bool {
	_, controller := v.group(metasvc.CatalogGroup)
	p := v.infos[controller].GetPlaced()
	if !slices.Contains(p.GetNodes(), v.self) {
		return false
	}

	for _, d := range v.dataGroups() {
		g, leader := v.group(d.ID)
		switch {
		case !slices.Contains(d.Replicas, v.self):
		case !slices.Contains(g.GetVoters(), v.self):
			return false
		case !d.Ready && !slices.ContainsFunc(v.nodes, func(c *catalog.Node) bool { return !v.up(c.Raft) }):
			return false
		case d.Replicas[0] == v.self && leader != v.self && healthOf(v.infos[v.self]) == healthy && !v.node(v.self).Draining:
			return false
		}
	}

	return v.state.Revision() >= p.Revision
}

// Bootstrap guard. A node with an empty data directory and no seeds cannot tell a first
// start from a lost disk. The members of an existing cluster keep dialing its address, so
// it listens for them before it bootstraps. They dial the address of a removed node only if it is
// one of their seeds. That covers a cluster which has grown from one node, whose list of seeds
// still names only itself.

// bootstrapGuardTime is how long the node listens. Members dial every heartbeatInterval,
// and leaders more often.
const bootstrapGuardTime = 3 * heartbeatInterval / 2

// onlySeedGuardTime replaces bootstrapGuardTime for a node that is its own only seed. It exceeds the longest
// time in which watchSeed sends no packet to a machine that is down.
const onlySeedGuardTime = 5 * time.Second

// noteForeignHello records a hello from a cluster that this node does not belong to. The hello must be
// addressed to this node ID or, if the node has no cluster yet, to a seed.
func (mgr *Manager) noteForeignHello(h transport.Hello) {
	self := mgr.Self()
	isForeign := h.From.Cluster != "" && h.From.Cluster != self.Cluster
	namesThisNode := h.To == self.Node || strings.HasPrefix(h.To, self.Node+"-")
	findsEmptySeed := h.To == "" && self.Cluster == ""
	if !isForeign || (!namesThisNode && !findsEmptySeed) {
		return
	}

	if self.Cluster == "" {
		select {
		case mgr.contacted <- peer{Node: h.From.Node, Raft: h.From.Raft, Address: h.From.Address}:
		default:
		}
		return
	}

	if mgr.mayLog(self.Raft) {
		mgr.log.Error().Str("peer", h.From.Node).Str("address", h.From.Address).Str("cluster", h.From.Cluster).
			Msg("a node of another cluster considers this node a member, probably after a start with an empty data directory; " +
				"stop one of the two and check which data is current")
	}
}

// awaitExistingCluster returns the addresses of members that have dialed this node, now or
// during an earlier start, or ErrBootstrap if there are none. The addresses are persisted
// because members stop dialing once the node is removed.
func (mgr *Manager) awaitExistingCluster(ctx context.Context) (addresses []string, err error) {
	guardTime := bootstrapGuardTime
	if len(mgr.cfg.Seeds) > 0 {
		guardTime = onlySeedGuardTime
	}

	if len(mgr.peerCache.list()) == 0 {
		select {
		case p := <-mgr.contacted:
			mgr.log.Warn().Str("peer", p.Node).Str("address", p.Address).
				Msg("an existing cluster has a member or a seed at this address; joining it instead of bootstrapping")
			err = mgr.peerCache.meet(p)
		case <-time.After(guardTime):
			err = ErrBootstrap
		case <-ctx.Done():
			err = fmt.Errorf("cluster: join: %w", ctx.Err())
		}
	}

	for _, p := range mgr.peerCache.list() {
		addresses = append(addresses, p.Address)
	}
	return addresses, err
}
