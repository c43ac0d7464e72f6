package admin

import (
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
)

// Abbreviations for the route table.
const (
	onGet    = http.MethodGet
	onPut    = http.MethodPut
	onPost   = http.MethodPost
	onDelete = http.MethodDelete
)

// resources lists the routes below /api that need a ready node. The first match wins. The router
// checks the user's access to {vhost}, but not to {tenant}.
var resources = slices.Concat(shovelResources, migrationResources, clusterResources, accessResources, topologyResources, trafficResources, transactionResources, consoleResources)

// localResources also work without a quorum, so that operators can inspect and repair the cluster.
var localResources = slices.Concat(checkResources, backupResources, []resource{
	{"session", roleManagement, methods{onGet: getSession, onPost: postSession, onDelete: deleteSession}},
	{"problems", roleManagement, methods{onGet: listProblems}},
	{"problems/{vhost}", roleManagement, methods{onGet: listProblems}},
	{"cluster", roleNodeMonitoring, methods{onGet: inCluster(clusterStatus)}},
	{"losses", roleNodeMonitoring, methods{onGet: listLosses}},
	{"losses/accept", roleNodeAdministrator, methods{onPost: acceptLoss}},
	{"tiered-storage", roleNodeMonitoring, methods{onGet: getTieredStorage}},
	{"tiered-storage/relocate", roleNodeAdministrator, methods{onPost: relocateObjects}},
	{"log-level", roleNodeAdministrator, methods{onGet: getLogLevel, onPut: putLogLevel}},
	{"log-level/{node}", roleNodeAdministrator, methods{onGet: getLogLevel, onPut: putLogLevel}},
	{"diagnostics", roleNodeAdministrator, methods{onGet: listDiagnosedNodes}},
	{"diagnostics/{node}", roleNodeAdministrator, methods{onPost: postDiagnostics}},
	{"cluster/version", roleNodeMonitoring, methods{onGet: getClusterVersion}},
	{"cluster/finalize", roleNodeAdministrator, methods{onPost: clusterFinalize}},
	{"cluster/checksums", roleNodeAdministrator, methods{onGet: inCluster(clusterChecksums)}},
	{"cluster/nodes/{node}", roleNodeAdministrator, methods{onDelete: inCluster(clusterRemove)}},
	{"cluster/nodes/{node}/removal", roleNodeAdministrator, methods{onPut: inCluster(clusterStartRemoval), onDelete: inCluster(clusterCancelRemoval)}},
	{"cluster/nodes/{node}/drain", roleNodeAdministrator, methods{onPut: inCluster(clusterDrain), onDelete: inCluster(clusterUndrain)}},
	{"cluster/groups/{group}/leader", roleNodeAdministrator, methods{onPut: inCluster(clusterMove)}},
	{"cluster/groups/{group}/recover", roleNodeAdministrator, methods{onPost: inCluster(clusterRecover)}},
	{"cluster/settings", roleNodeAdministrator, methods{onGet: inCluster(clusterSettings), onPut: inCluster(clusterConfigure)}},
	{"cluster/isolate", roleNodeAdministrator, methods{onPost: inCluster(clusterIsolate)}},
	{"cluster/rebalance", roleNodeAdministrator, methods{onPost: inCluster(clusterRebalance)}},
	{"cluster/rebalance/plan", roleNodeAdministrator, methods{onGet: inCluster(clusterRebalancePlan)}},
	{"cluster/rebalance/pause", roleNodeAdministrator, methods{onPut: inCluster(clusterPause(true)), onDelete: inCluster(clusterPause(false))}},
	{"cluster/splits", roleNodeAdministrator, methods{onDelete: inCluster(clusterWithdrawSplits)}},
	{"rebalance/queues", roleNodeAdministrator, methods{onPost: rebalanceQueues}},
})

var clusterResources = []resource{
	{"overview", roleManagement, methods{onGet: getOverview}},
	{"version", roleManagement, methods{onGet: getVersion}},
	{"cluster-name", roleManagement, methods{onGet: getClusterName, onPut: unsupported("cluster name changes")}},
	{"nodes", roleMonitoring, methods{onGet: listNodes}},
	{"nodes/{node}", roleMonitoring, methods{onGet: getNode}},
	{"nodes/{node}/memory", roleMonitoring, methods{onGet: getNodeMemory}},
	{"whoami", roleManagement, methods{onGet: getWhoami}},
	{"extensions", roleManagement, methods{onGet: emptyList}},
	{"definitions", roleAdministrator, methods{onGet: exportDefinitions, onPost: importDefinitions, onPut: importDefinitions}},
	{"definitions/{vhost}", roleAdministrator, methods{onGet: exportVHost, onPost: importDefinitions, onPut: importDefinitions}},
	{"parameters/{component}", rolePolicymaker, methods{onGet: emptyList}},
	{"parameters/{component}/{vhost}", rolePolicymaker, methods{onGet: emptyList}},
	{"parameters/{component}/{vhost}/{name}", rolePolicymaker, methods{onGet: noSuchObject, onPut: unsupported("parameters other than shovels"), onDelete: noSuchObject}},
	{"global-parameters", rolePolicymaker, methods{onGet: listGlobalParameters}},
	{"global-parameters/{name}", rolePolicymaker, methods{onGet: noSuchObject, onPut: unsupported("global parameters"), onDelete: noSuchObject}},
	{"memory", roleManagement, methods{onGet: listMemory}},
	{"memory/{vhost}", roleManagement, methods{onGet: listMemory}},
	{"quotas", roleManagement, methods{onGet: listQuotas, onPut: putQuotas}},
	{"quotas/{vhost}", roleManagement, methods{onGet: listQuotas}},
	{"vhost-limits", roleManagement, methods{onGet: listVHostLimits}},
	{"vhost-limits/{vhost}", roleManagement, methods{onGet: listVHostLimits}},
	{"vhost-limits/{tenant}/{name}", roleAdministrator, methods{onPut: putLimit(setVHostQuotas), onDelete: deleteLimit(setVHostQuotas)}},
	{"user-limits", roleManagement, methods{onGet: listUserLimits}},
	{"user-limits/{user}", roleManagement, methods{onGet: listUserLimits}},
	{"user-limits/{user}/{name}", roleAdministrator, methods{onPut: putLimit(setUserQuotas), onDelete: deleteLimit(setUserQuotas)}},
	{"aliveness-test/{vhost}", roleManagement, methods{onGet: checkAliveness}},
	{"feature-flags", roleManagement, methods{onGet: listFeatureFlags}},
}

var accessResources = []resource{
	{"vhosts", roleManagement, methods{onGet: listVHosts}},
	{"vhosts/{tenant}", roleAdministrator, methods{onPut: putVHost, onGet: getVHost, onDelete: deleteVHost}},
	{"vhosts/{tenant}/permissions", roleAdministrator, methods{onGet: vhostPermissions}},
	{"vhosts/{tenant}/rules", roleAdministrator, methods{onGet: vhostRules}},
	{"vhosts/{tenant}/topic-permissions", roleAdministrator, methods{onGet: vhostTopicPermissions}},
	{"vhosts/{vhost}/connections", roleManagement, methods{onGet: listConnections(connectionInVHost)}},
	{"vhosts/{vhost}/channels", roleManagement, methods{onGet: listChannels(connectionInVHost)}},
	{"users", roleAdministrator, methods{onGet: listUsers}},
	{"users/without-permissions", roleAdministrator, methods{onGet: listUsersWithoutPermissions}},
	{"users/bulk-delete", roleAdministrator, methods{onPost: deleteUsers}},
	{"users/{user}", roleAdministrator, methods{onGet: getUser, onPut: putUser, onDelete: deleteUser}},
	{"users/{user}/access", roleAdministrator, methods{onGet: userAccess}},
	{"users/{user}/deletion", roleAdministrator, methods{onGet: previewUserDeletion}},
	{"users/{user}/permissions", roleAdministrator, methods{onGet: listPermissions(permissionOf)}},
	{"users/{user}/rules", roleAdministrator, methods{onGet: userRules}},
	{"users/{user}/topic-permissions", roleAdministrator, methods{onGet: listTopicPermissions(topicPermissionOf)}},
	{"roles", roleAdministrator, methods{onGet: listRoles}},
	{"roles/{name}", roleAdministrator, methods{onGet: getRole, onPut: putRole, onDelete: deleteRole}},
	{"identities", roleAdministrator, methods{onGet: listIdentities}},
	{"identities/{user}/revocation", roleAdministrator, methods{onPut: revokeIdentity, onDelete: restoreIdentity}},
	{"permissions", roleAdministrator, methods{onGet: listPermissions(everyPermission)}},
	{"permissions/{tenant}/{user}", roleAdministrator, methods{onGet: getPermission, onPut: putPermission, onDelete: deletePermission}},
	{"access", roleAdministrator, methods{onGet: listAccess}},
	{"rules", roleAdministrator, methods{onGet: listRules}},
	{"rules/{tenant}/{user}", roleAdministrator, methods{
		onGet: getRules, onPut: putRules, onPost: addRules, onDelete: deleteRules,
	}},
	{"rules/{tenant}/{user}/test", roleAdministrator, methods{onGet: testRules}},
	{"topic-permissions", roleAdministrator, methods{onGet: listTopicPermissions(everyTopicPermission)}},
	{"topic-permissions/{tenant}/{user}", roleAdministrator, methods{
		onGet: getTopicPermissions, onPut: putTopicPermission, onDelete: deleteTopicPermissions,
	}},
	{"topic-permissions/{tenant}/{user}/{exchange}", roleAdministrator, methods{onDelete: deleteTopicPermissions}},
}

var topologyResources = []resource{
	{"exchanges", roleManagement, methods{onGet: listExchanges}},
	{"exchanges/{vhost}", roleManagement, methods{onGet: listExchanges}},
	{"exchanges/{vhost}/{name}", roleManagement, methods{onGet: getExchange, onPut: putExchange, onDelete: deleteExchange}},
	{"exchanges/{vhost}/{name}/publish", roleManagement, methods{onPost: publishJSON}},
	{"exchanges/{vhost}/{name}/log", roleManagement, methods{onGet: getExchangeLog, onPut: putExchangeLog, onDelete: deleteExchangeLog}},
	{"exchanges/{vhost}/{name}/bindings/source", roleManagement, methods{onGet: listSource}},
	{"exchanges/{vhost}/{name}/bindings/destination", roleManagement, methods{onGet: listDestination}},
	{"queues", roleManagement, methods{onGet: listQueues}},
	{"queues/detailed", roleManagement, methods{onGet: listQueues}},
	{"queues/{vhost}", roleManagement, methods{onGet: listQueues}},
	{"queues/{vhost}/{name}", roleManagement, methods{onGet: getQueue, onPut: putQueue, onDelete: deleteQueue}},
	{"queues/{vhost}/{name}/contents", roleManagement, methods{onDelete: purgeQueue}},
	{"queues/{vhost}/{name}/deletion", roleManagement, methods{onGet: previewQueueDeletion}},
	{"queues/{vhost}/{name}/pause", roleManagement, methods{onPost: pauseQueue(true)}},
	{"queues/{vhost}/{name}/resume", roleManagement, methods{onPost: pauseQueue(false)}},
	{"queues/{vhost}/{name}/get", roleManagement, methods{onPost: getMessages}},
	{"queues/{vhost}/{name}/bindings", roleManagement, methods{onGet: listQueueBindings}},
	{"topic-key", roleManagement, methods{onGet: explainTopicKey}},
	{"bindings", roleManagement, methods{onGet: listBindings}},
	{"bindings/{vhost}", roleManagement, methods{onGet: listVHostBindings}},
	{"bindings/{vhost}/e/{source}/q/{queue}", roleManagement, methods{onGet: listBetween(false), onPost: postBinding(false)}},
	{"bindings/{vhost}/e/{source}/q/{queue}/{key}", roleManagement, methods{onGet: getBinding(false), onDelete: deleteBinding(false)}},
	{"bindings/{vhost}/e/{source}/e/{exchange}", roleManagement, methods{onGet: listBetween(true), onPost: postBinding(true)}},
	{"bindings/{vhost}/e/{source}/e/{exchange}/{key}", roleManagement, methods{onGet: getBinding(true), onDelete: deleteBinding(true)}},
	{"policies", roleManagement, methods{onGet: listPolicies(false)}},
	{"policies/{vhost}", roleManagement, methods{onGet: listPolicies(false)}},
	{"policies/{vhost}/{name}", rolePolicymaker, methods{onGet: getPolicy(false), onPut: putPolicy(false), onDelete: deletePolicy(false)}},
	{"operator-policies", rolePolicymaker, methods{onGet: listPolicies(true)}},
	{"operator-policies/{vhost}", rolePolicymaker, methods{onGet: listPolicies(true)}},
	{"operator-policies/{vhost}/{name}", roleAdministrator, methods{onGet: getPolicy(true), onPut: putPolicy(true), onDelete: deletePolicy(true)}},
	{"topics", roleManagement, methods{onGet: listTopics}},
	{"topics/{vhost}", roleManagement, methods{onGet: listTopics}},
	{"topics/{vhost}/{name}", roleManagement, methods{onGet: getTopic, onPut: putTopic, onDelete: deleteTopic}},
	{"topics/{vhost}/{name}/bindings", roleManagement, methods{onGet: listTopicBindings}},
	{"topics/{vhost}/{name}/receive-mqtt", roleAdministrator, methods{onPut: receiveMQTT}},
	{"routes", roleManagement, methods{onGet: listTopicRoutes}},
	{"routes/{vhost}", roleManagement, methods{onGet: listTopicRoutes}},
	{"routes/{vhost}/{name}", rolePolicymaker, methods{onGet: getTopicRoute, onPut: putTopicRoute, onDelete: deleteTopicRoute}},
	{"groups", roleManagement, methods{onGet: listGroups}},
	{"groups/{vhost}", roleManagement, methods{onGet: listGroups}},
	{"groups/{vhost}/{name}", roleManagement, methods{onGet: getGroup, onDelete: deleteGroup}},
	{"groups/{vhost}/{name}/rewind", roleManagement, methods{onPost: rewindGroup}},
}

var trafficResources = []resource{
	{"publish/{tenant}", roleNone, methods{onPost: publishRaw}},
	{"connections", roleManagement, methods{onGet: listConnections(everyConnection)}},
	{"connections/username/{user}", roleManagement, methods{onGet: listConnections(connectionOfUser), onDelete: deleteUserConnections}},
	{"connections/{name}", roleManagement, methods{onGet: getConnection, onDelete: deleteConnection}},
	{"connections/{name}/channels", roleManagement, methods{onGet: channelsOfConnection}},
	{"channels", roleManagement, methods{onGet: listChannels(everyConnection)}},
	{"channels/{name}", roleManagement, methods{onGet: getChannel}},
	{"consumers", roleManagement, methods{onGet: listConsumers}},
	{"consumers/{vhost}", roleManagement, methods{onGet: listConsumers}},
}

// consoleResources are Trivium extensions that the web console needs.
var consoleResources = []resource{
	{"history", roleMonitoring, methods{onGet: getHistory}},
	{"client-events", roleManagement, methods{onGet: listClientEvents}},
	{"packet-traces", roleNodeAdministrator, methods{onPost: postTrace}},
	{"packet-traces/{id}", roleNodeAdministrator, methods{onGet: getTrace, onDelete: deleteTrace}},
	{"route-test/{vhost}", roleManagement, methods{onGet: testRoute}},
	{"queues/{vhost}/{name}/history", roleManagement, methods{onGet: getQueueHistory}},
	{"topics/{vhost}/{name}/settled", roleManagement, methods{onGet: getSettled, onDelete: deleteSettled}},
	{"topics/{vhost}/{name}/config", roleManagement, methods{onGet: getTopicConfig, onPut: putTopicConfig}},
	{"logs/{vhost}/{name}", roleManagement, methods{onGet: getLog}},
	{"logs/{vhost}/{name}/messages", roleManagement, methods{onGet: browseMessages}},
	{"logs/{vhost}/{name}/search", roleManagement, methods{onGet: searchMessages}},
	{"find/{vhost}", roleManagement, methods{onGet: findMessages}},
	{"allowed", roleManagement, methods{onGet: getAllowed}},
	{"kafka-groups", roleManagement, methods{onGet: listKafkaGroups}},
	{"kafka-groups/{vhost}", roleManagement, methods{onGet: listKafkaGroups}},
	{"kafka-groups/{vhost}/{name}", roleManagement, methods{onGet: getKafkaGroupDetails}},
	{"mqtt/sessions", roleManagement, methods{onGet: listMQTTSessions}},
	{"mqtt/sessions/{vhost}", roleManagement, methods{onGet: listMQTTSessions}},
	{"mqtt/sessions/{vhost}/{client}", roleManagement, methods{onGet: getMQTTSession, onDelete: deleteMQTTSession}},
	{"mqtt/topics/{vhost}", roleManagement, methods{onGet: watchTopics}},
	{"mqtt/retained/{vhost}", roleManagement, methods{onGet: listRetained}},
	{"mqtt/retained/{vhost}/{topic}", roleManagement, methods{onDelete: deleteRetained}},
}

var checkResources = []resource{
	{"health/checks/is-in-service", roleNodeMonitoring, methods{onGet: checkInService}},
	{"health/checks/ready-to-serve-clients", roleNodeMonitoring, methods{onGet: checkInService}},
	{"healthchecks/node", roleMonitoring, methods{onGet: checkReady}},
	{"health/checks/alarms", roleMonitoring, methods{onGet: checkAlarms}},
	{"health/checks/local-alarms", roleMonitoring, methods{onGet: checkLocalAlarms}},
	{"health/checks/virtual-hosts", roleMonitoring, methods{onGet: checkReady}},
	{"health/checks/metadata-store/initialized", roleMonitoring, methods{onGet: checkReady}},
	{"health/checks/port-listener/{port}", roleMonitoring, methods{onGet: checkPort}},
	{"health/checks/protocol-listener/{protocol}", roleMonitoring, methods{onGet: checkProtocol}},
	{"health/checks/certificate-expiration/{within}/{unit}", roleMonitoring, methods{onGet: checkCertificateExpiry}},
	{"health/checks/node-is-quorum-critical", roleMonitoring, methods{onGet: checkQuorumCritical}},
	{"health/checks/node-is-mirror-sync-critical", roleMonitoring, methods{onGet: checkQuorumCritical}},
}

// resource is a route: a path below /api, the role it requires and a handler per method. A
// segment in braces is a path parameter. The user must have access to the virtual host in
// {vhost}; see checkVHost.
type resource struct {
	path    string
	need    role
	methods methods
}

type methods map[string]handler

// handler writes the response, or returns an error that determines the response.
type handler func(*call) error

// routeTable holds the resources with their paths split into segments.
type routeTable []entry

type entry struct {
	resource
	segments []string
	allow    string
	local    bool          // one of localResources
	check    bool          // one of checkResources
	largest  *atomic.Int64 // see call.largest
}

func newTable() (t routeTable) {
	for i, r := range slices.Concat(resources, localResources) {
		e := entry{resource: r, segments: strings.Split(r.path, "/"), local: i >= len(resources), largest: new(atomic.Int64)}
		e.check = e.local && i < len(resources)+len(checkResources)
		allow := []string{http.MethodOptions}
		for m := range r.methods {
			allow = append(allow, m)
			if m == http.MethodGet {
				allow = append(allow, http.MethodHead)
			}
		}

		slices.Sort(allow)
		e.allow = strings.Join(allow, ", ")
		t = append(t, e)
	}
	return t
}

// Routes returns the method and path of every route that needs a login, as in
// "GET /api/queues/{vhost}".
func Routes() []string {
	routes := []string{onGet + " " + perObjectPath, onGet + " " + pprofPath}
	for _, e := range newTable() {
		for method := range e.methods {
			routes = append(routes, method+" /api/"+e.path)
		}
	}
	slices.Sort(routes)
	return routes
}

// find returns the first route that matches path, and the path parameters.
func (t routeTable) find(path []string) (*entry, []string) {
	for i := range t {
		e := &t[i]
		if len(e.segments) != len(path) {
			continue
		}

		var args []string
		match := true
		for j, s := range e.segments {
			if s[0] == '{' {
				args = append(args, path[j])
			} else if s != path[j] {
				match = false
				break
			}
		}
		if match {
			return e, args
		}
	}
	return nil, nil
}

// vhost returns the value of the {vhost} parameter, if the route has one.
func (e *entry) vhost(args []string) (string, bool) {
	n := 0
	for _, s := range e.segments {
		if s == "{vhost}" {
			return args[n], true
		}
		if s[0] == '{' {
			n++
		}
	}
	return "", false
}

// maxSegments exceeds the length of every route.
const maxSegments = 16

// splitPath returns the decoded segments of the path below /api/. It splits the escaped
// path, because a name may contain an encoded slash.
func splitPath(u *url.URL) ([]string, bool) {
	rest, ok := strings.CutPrefix(u.EscapedPath(), "/api/")
	if !ok || strings.Count(rest, "/") >= maxSegments {
		return nil, false
	}
	path := strings.Split(strings.TrimSuffix(rest, "/"), "/")
	for i := range path {
		var err error
		if path[i], err = url.PathUnescape(path[i]); err != nil {
			return nil, false
		}
	}
	return path, true
}

// dispatch handles all requests below /api/.
func dispatch(c *call) error {
	path, ok := splitPath(c.r.URL)
	if !ok {
		return errNotFound
	}

	e, args := c.s.table.find(path)
	if e == nil {
		return errNotFound
	}

	method := c.r.Method
	if method == http.MethodHead {
		method = http.MethodGet
	}
	c.w.Header().Set("Allow", e.allow)
	if method == http.MethodOptions {
		c.writeStatus(http.StatusOK)
		return nil
	}

	fn, ok := e.methods[method]
	if !ok {
		return &apiError{http.StatusMethodNotAllowed, "method_not_allowed", "allowed methods: " + e.allow}
	}

	c.w.Header().Del("Allow")
	c.args = args
	c.largest = e.largest
	if !e.local {
		if err := c.awaitReady(); err != nil {
			return err
		}
	}
	if err := c.authorize(e.need); err != nil {
		return err
	}

	if vhost, ok := e.vhost(args); ok {
		if err := c.checkVHost(vhost); err != nil {
			return err
		}
	}

	// A health check has a short response and must not wait for other requests. Users without a tag must
	// not take the allowances of operators.
	if !e.check && e.need != roleNone {
		if err := c.admit(); err != nil {
			return err
		}
	}

	if method == http.MethodGet {
		return fn(c)
	}
	return c.changeOrPreview(route{method, e.path}, fn)
}
