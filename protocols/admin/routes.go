package admin

import (
	"net/http"
	"strings"

	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/console"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// newRouter returns the handler of all paths.
func (s *Server) newRouter() *rest.Router[*caller] {
	files := http.NewServeMux()
	console.Register(files)

	// Clients such as the Nagios checks of RabbitMQ send credentials only to the realm that they expect.
	realm := "Trivium"
	if s.cfg.Product == "RabbitMQ" {
		realm = "RabbitMQ Management"
	}

	r := rest.NewRouter(rest.Config[*caller]{
		NewCaller: s.newCaller,
		Authorize: func(c *caller, w http.ResponseWriter, r *http.Request) error {
			return (&httpCaller{c, w, r}).authorize()
		},
		Prepare:  prepareConditional,
		Preview:  previewStops,
		Failed:   (*caller).recordFailure,
		Remote:   remoteOf,
		Fallback: orNotFound(files),
		Memory:   s.cfg.Memory,
		Realm:    realm,
		Audit:    s.cfg.Audit,
		Log:      s.cfg.Log,
	})
	addOperations(r)
	r.MustBeComplete()
	return r
}

// orNotFound serves the paths of mux, and answers all other paths with a 404 in the API's JSON format.
func orNotFound(mux *http.ServeMux) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, pattern := mux.Handler(r); pattern == "" || strings.HasPrefix(r.URL.Path, "/api/") {
			rest.WriteError(w, rest.ErrNotFound)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

// handleRaw adds an operation whose handler writes the response itself. It wraps rest.HandleRaw, and passes the handler
// an httpCaller.
func handleRaw[Req, Resp any](router *rest.Router[*caller], op api.Operation[Req, Resp], serve func(*httpCaller, *Req) error) {
	rest.HandleRaw(router, op, func(c *caller, req *Req, w http.ResponseWriter, r *http.Request) error {
		return serve(&httpCaller{c, w, r}, req)
	})
}

// addOperations gives each operation its handler, in the order of the files of package api.
func addOperations(r *rest.Router[*caller]) {
	// Health checks and metrics.
	rest.Handle(r, api.CheckLive, checkLive)
	rest.Handle(r, api.CheckReady, checkReady)
	rest.Handle(r, api.CheckHealth, checkReady)
	handleRaw(r, api.GetMetrics, nodeMetrics)
	handleRaw(r, api.GetObjectMetrics, perObjectMetrics)
	rest.HandleList(r, api.ListProblems, listProblems)
	rest.Handle(r, api.CheckAliveness, checkAliveness)
	rest.Handle(r, api.CheckInService, checkInService)
	rest.Handle(r, api.CheckReadyToServe, checkInService)
	rest.Handle(r, api.CheckNode, checkReady)
	rest.Handle(r, api.CheckAlarms, checkAlarms)
	rest.Handle(r, api.CheckLocalAlarms, checkLocalAlarms)
	rest.Handle(r, api.CheckVHosts, checkReady)
	rest.Handle(r, api.CheckMetadataStore, checkReady)
	rest.Handle(r, api.CheckPort, checkPort)
	rest.Handle(r, api.CheckProtocol, checkProtocol)
	rest.Handle(r, api.CheckCertificates, checkCertificateExpiry)
	rest.Handle(r, api.CheckQuorumCritical, checkQuorumCritical)
	rest.Handle(r, api.CheckMirrorSyncCritical, checkQuorumCritical)

	// Nodes.
	rest.Handle(r, api.GetOverview, getOverview)
	rest.Handle(r, api.GetVersion, getVersion)
	rest.Handle(r, api.GetClusterName, getClusterName)
	rest.Handle(r, api.PutClusterName, unsupported[api.NoParameters]("cluster name changes"))
	rest.HandleList(r, api.ListNodes, listNodes)
	rest.Handle(r, api.GetNode, getNode)
	rest.Handle(r, api.GetNodeMemory, getNodeMemory)
	rest.HandleList(r, api.ListExtensions, emptyList[api.NoParameters])
	rest.HandleList(r, api.ListFeatureFlags, listFeatureFlags)
	rest.Handle(r, api.GetLogLevel, getLogLevel)
	rest.Handle(r, api.PutLogLevel, putLogLevel)
	rest.Handle(r, api.ListDiagnosedNodes, listDiagnosedNodes)
	rest.Handle(r, api.Diagnose, postDiagnostics)
	handleRaw(r, api.GetProfile, profile)

	// The cluster.
	rest.Handle(r, api.GetCluster, inCluster(clusterStatus))
	rest.Handle(r, api.GetClusterVersion, getClusterVersion)
	rest.Handle(r, api.FinalizeUpgrade, clusterFinalize)
	rest.Handle(r, api.GetChecksums, inCluster(clusterChecksums))
	rest.HandleDiscard(r, api.RemoveNode, inCluster(previewRemoval), inCluster(clusterRemove))
	rest.HandleDiscard(r, api.StartRemoval, inCluster(previewRemoval), inCluster(clusterStartRemoval))
	rest.Handle(r, api.CancelRemoval, inCluster(clusterCancelRemoval))
	rest.Handle(r, api.DrainNode, inCluster(clusterDrain))
	rest.Handle(r, api.UndrainNode, inCluster(clusterUndrain))
	rest.Handle(r, api.MoveLeader, inCluster(clusterMove))
	rest.Handle(r, api.RecoverGroup, inCluster(clusterRecover))
	rest.Handle(r, api.GetClusterSettings, inCluster(clusterSettings))
	rest.Handle(r, api.PutClusterSettings, inCluster(clusterConfigure))
	rest.Handle(r, api.PutIntendedSize, inCluster(clusterSetIntendedSize))

	// Balancing.
	rest.Handle(r, api.Isolate, inCluster(clusterIsolate))
	rest.Handle(r, api.StartRebalance, inCluster(clusterRebalance))
	rest.Handle(r, api.GetRebalancePlan, inCluster(clusterRebalancePlan))
	rest.Handle(r, api.PauseRebalance, inCluster(clusterPause(true)))
	rest.Handle(r, api.ResumeRebalance, inCluster(clusterPause(false)))
	rest.Handle(r, api.WithdrawSplits, inCluster(clusterWithdrawSplits))
	rest.Handle(r, api.RebalanceQueues, rebalanceQueues)

	// Backups and tiered storage.
	rest.Handle(r, api.WriteBackup, postBackup)
	handleRaw(r, api.DownloadBackup, postBackupArchive)
	rest.Handle(r, api.GetBackupStatus, getBackupStatus)
	rest.Handle(r, api.ListBackups, listBackups)
	rest.Handle(r, api.VerifyBackup, verifyBackup)
	rest.Handle(r, api.ListLosses, listLosses)
	rest.Handle(r, api.AcceptLosses, acceptLoss)
	rest.Handle(r, api.GetTieredStorage, getTieredStorage)
	rest.Handle(r, api.RelocateObjects, relocateObjects)

	// Definitions.
	handleRaw(r, api.ExportDefinitions, exportDefinitions)
	handleRaw(r, api.ImportDefinitions, importDefinitions)
	handleRaw(r, api.PutDefinitions, importDefinitions)
	handleRaw(r, api.DiffDefinitions, diffDefinitions)
	handleRaw(r, api.ApplyDefinitions, applyDefinitions)
	rest.HandleList(r, api.ListGlobalParameters, listGlobalParameters)
	rest.Handle(r, api.GetGlobalParameter, noSuchObject[api.NamePath])
	rest.Handle(r, api.PutGlobalParameter, unsupported[api.NamePath]("global parameters"))
	rest.Handle(r, api.DeleteGlobalParameter, noSuchObject[api.NamePath])

	// Logins and the console's sessions.
	rest.Handle(r, api.GetWhoami, getWhoami)
	rest.Handle(r, api.GetSession, getSession)
	handleRaw(r, api.LogIn, postSession)
	handleRaw(r, api.LogOut, deleteSession)
	rest.Handle(r, api.ListProviders, listProviders)
	rest.Handle(r, api.StartSSO, startSSO)
	handleRaw(r, api.FinishSSO, finishSSO)
	rest.Handle(r, api.GetAllowed, getAllowed)

	// Tenants.
	rest.HandleList(r, api.ListVHosts, listVHosts)
	rest.Handle(r, api.GetVHost, getVHost)
	rest.Handle(r, api.PutVHost, putVHost)
	rest.HandleDiscard(r, api.DeleteVHost, previewDeleteVHost, deleteVHost)
	rest.HandleDiscard(r, api.DiscardDelayed, previewDiscardDelayed, discardDelayed)

	// Users, roles and external identities.
	rest.HandleList(r, api.ListUsers, listUsers)
	rest.HandleList(r, api.ListUsersWithoutPermissions, listUsersWithoutPermissions)
	rest.Handle(r, api.GetUser, getUser)
	rest.Handle(r, api.PutUser, putUser)
	rest.HandleDiscard(r, api.DeleteUser, previewDeleteUser, deleteUser)
	rest.HandleDiscard(r, api.DeleteUsers, previewDeleteUsers, deleteUsers)
	rest.HandleList(r, api.PreviewUserDeletion, previewUserDeletion)
	rest.HandleList(r, api.ListRoles, listRoles)
	rest.Handle(r, api.GetRole, getRole)
	rest.Handle(r, api.PutRole, putRole)
	rest.Handle(r, api.PatchRole, patchRole)
	rest.Handle(r, api.DeleteRolePermission, deleteRolePermission)
	rest.Handle(r, api.DeleteRole, deleteRole)
	rest.HandleList(r, api.ListIdentities, listIdentities)
	rest.HandleDiscard(r, api.RevokeIdentity, previewRevocation, revokeIdentity)
	rest.Handle(r, api.MatchRevocation, matchRevocation)
	rest.Handle(r, api.RestoreIdentity, restoreIdentity)

	// RabbitMQ's permissions.
	rest.HandleList(r, api.ListPermissions, listPermissions)
	rest.HandleList(r, api.ListUserPermissions, userPermissions)
	rest.HandleList(r, api.ListVHostPermissions, vhostPermissions)
	rest.Handle(r, api.GetPermission, getPermission)
	rest.Handle(r, api.PutPermission, putPermission)
	rest.Handle(r, api.DeletePermission, deletePermission)
	rest.HandleList(r, api.ListTopicPermissions, listTopicPermissions)
	rest.HandleList(r, api.ListUserTopicPermissions, userTopicPermissions)
	rest.HandleList(r, api.ListVHostTopicPermissions, vhostTopicPermissions)
	rest.HandleList(r, api.GetTopicPermissions, getTopicPermissions)
	rest.Handle(r, api.PutTopicPermission, putTopicPermission)
	rest.Handle(r, api.DeleteTopicPermissions, deleteTopicPermissions)

	// Rules.
	rest.HandleList(r, api.ListAccess, listAccess)
	rest.HandleList(r, api.ListUserAccess, userAccess)
	rest.HandleList(r, api.ListRules, listRules)
	rest.HandleList(r, api.ListUserRules, userRules)
	rest.HandleList(r, api.ListVHostRules, vhostRules)
	rest.Handle(r, api.GetRules, getRules)
	rest.Handle(r, api.PutRules, putRules)
	rest.Handle(r, api.AddRules, addRules)
	rest.Handle(r, api.MatchRules, matchRules)
	rest.Handle(r, api.RemoveRules, removeRules)
	rest.Handle(r, api.DeleteRules, deleteRules)
	rest.Handle(r, api.AddRoleRules, addRoleRules)
	rest.Handle(r, api.MatchRoleRules, matchRoleRules)
	rest.Handle(r, api.RemoveRoleRules, removeRoleRules)
	rest.Handle(r, api.DeleteRoleRules, deleteRoleRules)
	rest.Handle(r, api.TestRules, testRules)

	// Quotas, which RabbitMQ calls limits.
	rest.HandleList(r, api.ListQuotas, listQuotas)
	rest.Handle(r, api.PutQuotas, putQuotas)
	rest.HandleList(r, api.ListMemory, listMemory)
	rest.HandleList(r, api.ListVHostLimits, listVHostLimits)
	rest.Handle(r, api.GetVHostLimit, getVHostLimit)
	rest.Handle(r, api.PutVHostLimit, putVHostLimit)
	rest.Handle(r, api.DeleteVHostLimit, deleteVHostLimit)
	rest.HandleList(r, api.ListUserLimits, listUserLimits)
	rest.Handle(r, api.GetUserLimit, getUserLimit)
	rest.Handle(r, api.PutUserLimit, putUserLimit)
	rest.Handle(r, api.DeleteUserLimit, deleteUserLimit)

	// Shovels and RabbitMQ's other runtime parameters.
	rest.HandleList(r, api.ListParameters, listParameters)
	rest.HandleList(r, api.ListShovelParameters, listShovelParameters)
	rest.Handle(r, api.GetShovelParameter, getShovelParameter)
	rest.Handle(r, api.PutShovelParameter, putShovelParameter)
	rest.HandleDiscard(r, api.DeleteShovelParameter, previewDeleteShovel, deleteShovel)
	rest.HandleList(r, api.ListOtherParameters, emptyList[api.ComponentPath])
	rest.Handle(r, api.GetOtherParameter, noSuchObject[api.ParameterPath])
	rest.Handle(r, api.PutOtherParameter, unsupported[api.ParameterPath]("parameters other than shovels"))
	rest.Handle(r, api.DeleteOtherParameter, noSuchObject[api.ParameterPath])
	rest.HandleList(r, api.ListShovels, listShovels)
	rest.Handle(r, api.GetShovel, getShovel)
	rest.HandleDiscard(r, api.DeleteShovel, previewDeleteShovel, deleteShovel)
	rest.Handle(r, api.RestartShovel, setShovelStopped(true, false))
	rest.Handle(r, api.StartShovel, setShovelStopped(false))
	rest.Handle(r, api.StopShovel, setShovelStopped(true))

	// Moves and redrives.
	rest.Handle(r, api.MoveMessages, moveMessages)
	rest.Handle(r, api.PreviewRedrive, previewRedrive)
	rest.Handle(r, api.Redrive, redrive)
	rest.Handle(r, api.ReplayMessages, replayMessages)

	// Topic routes.
	rest.HandleList(r, api.ListRoutes, listTopicRoutes)
	rest.Handle(r, api.GetRoute, getTopicRoute)
	rest.Handle(r, api.PutRoute, putTopicRoute)
	rest.HandleDiscard(r, api.DeleteRoute, previewDeleteRoute, deleteTopicRoute)

	// The migration from Kafka.
	rest.Handle(r, api.GetMigration, getMigration)
	rest.Handle(r, api.StartMigration, startMigration)
	rest.Handle(r, api.FinishMigration, finishMigration)
	rest.Handle(r, api.AbortMigration, abortMigration)

	// Exchanges and their logs.
	rest.HandleList(r, api.ListExchanges, listExchanges)
	rest.Handle(r, api.GetExchange, getExchange)
	rest.Handle(r, api.PutExchange, putExchange)
	rest.HandleDiscard(r, api.DeleteExchange, previewDeleteExchange, deleteExchange)
	rest.Handle(r, api.GetExchangeLog, getExchangeLog)
	rest.Handle(r, api.PutExchangeLog, putExchangeLog)
	rest.Handle(r, api.DeleteExchangeLog, deleteExchangeLog)

	// Testing where messages go.
	rest.Handle(r, api.TestRoute, testRoute)
	rest.Handle(r, api.ExplainTopicKey, explainTopicKey)

	// Bindings.
	rest.HandleList(r, api.ListBindings, listBindings)
	rest.HandleList(r, api.ListSourceBindings, listSource)
	rest.HandleList(r, api.ListDestinationBindings, listDestination)
	rest.HandleList(r, api.ListQueueBindings, listQueueBindings)
	rest.HandleList(r, api.ListTopicBindings, listTopicBindings)
	rest.HandleList(r, api.ListBindingsToQueue, listBetween(false))
	rest.Handle(r, api.BindQueue, postBinding(false))
	rest.Handle(r, api.GetBindingToQueue, getBinding(false))
	rest.Handle(r, api.UnbindQueue, deleteBinding(false))
	rest.HandleList(r, api.ListBindingsToExchange, listBetween(true))
	rest.Handle(r, api.BindExchange, postBinding(true))
	rest.Handle(r, api.GetBindingToExchange, getBinding(true))
	rest.Handle(r, api.UnbindExchange, deleteBinding(true))

	// Queues.
	rest.HandleList(r, api.ListQueues, listQueues)
	rest.HandleList(r, api.ListQueuesDetailed, listQueuesDetailed)
	rest.Handle(r, api.GetQueue, getQueue)
	rest.Handle(r, api.PutQueue, putQueue)
	rest.HandleDiscard(r, api.DeleteQueue, previewDeleteQueue, deleteQueue)
	rest.HandleDiscard(r, api.PurgeQueue, previewPurge, purgeQueue)
	rest.Handle(r, api.PreviewQueueDeletion, previewQueueDeletion)
	rest.Handle(r, api.RetryQueue, retryQueue)
	rest.Handle(r, api.PauseQueue, pauseQueue(true))
	rest.Handle(r, api.ResumeQueue, pauseQueue(false))
	rest.Handle(r, api.GetQueueHistory, getQueueHistory)

	// Policies.
	rest.HandleList(r, api.ListPolicies, listPolicies(false))
	rest.Handle(r, api.GetPolicy, getPolicy(false))
	rest.Handle(r, api.PutPolicy, putPolicy(false))
	rest.Handle(r, api.MatchPolicy, matchPolicy(false))
	rest.Handle(r, api.DeletePolicy, deletePolicy(false))
	rest.HandleList(r, api.ListOperatorPolicies, listPolicies(true))
	rest.Handle(r, api.GetOperatorPolicy, getPolicy(true))
	rest.Handle(r, api.PutOperatorPolicy, putPolicy(true))
	rest.Handle(r, api.MatchOperatorPolicy, matchPolicy(true))
	rest.Handle(r, api.DeleteOperatorPolicy, deletePolicy(true))

	// Topics.
	rest.HandleList(r, api.ListTopics, listTopics)
	rest.Handle(r, api.GetTopic, getTopic)
	rest.Handle(r, api.PutTopic, putTopic)
	rest.HandleDiscard(r, api.DeleteTopic, previewDeleteTopic, deleteTopic)
	rest.Handle(r, api.GetTopicConfig, getTopicConfig)
	rest.Handle(r, api.PutTopicConfig, putTopicConfig)
	rest.Handle(r, api.ReceiveMQTT, receiveMQTT)
	rest.Handle(r, api.GetSettled, getSettled)
	rest.HandleDiscard(r, api.DeleteSettled, previewDeleteSettled, deleteSettled)

	// Share groups and consumer groups.
	rest.HandleList(r, api.ListGroups, listGroups)
	rest.Handle(r, api.GetGroup, getGroup)
	rest.HandleDiscard(r, api.DeleteGroup, previewDeleteGroup, deleteGroup)
	rest.HandleDiscard(r, api.RewindGroup, previewRewind, rewindGroup)
	rest.HandleList(r, api.ListKafkaGroups, listKafkaGroups)
	rest.Handle(r, api.GetKafkaGroup, getKafkaGroupDetails)

	// Kafka transactions.
	rest.HandleList(r, api.ListTransactions, listTransactions)
	rest.Handle(r, api.GetTransaction, getTransaction)
	rest.HandleDiscard(r, api.AbortTransaction, previewAbort, abortTransaction)

	// Publishing and getting messages.
	rest.Handle(r, api.Publish, publishRaw)
	rest.Handle(r, api.PublishToExchange, publishJSON)
	handleRaw(r, api.GetMessages, getMessages)

	// Reading logs without consuming.
	rest.Handle(r, api.GetLog, getLog)
	handleRaw(r, api.BrowseMessages, browseMessages)
	handleRaw(r, api.SearchMessages, searchMessages)
	handleRaw(r, api.FindMessages, findMessages)

	// MQTT sessions, topics and retained messages.
	handleRaw(r, api.ListMQTTSessions, listMQTTSessions)
	rest.Handle(r, api.GetMQTTSession, getMQTTSession)
	rest.HandleDiscard(r, api.DeleteMQTTSession, previewDeleteSession, deleteMQTTSession)
	handleRaw(r, api.WatchTopics, watchTopics)
	rest.Handle(r, api.ListRetainedTopics, listRetainedTopics)
	handleRaw(r, api.ListRetained, listRetained)
	rest.HandleDiscard(r, api.DeleteMatchingRetained, previewDeleteMatchingRetained, deleteMatchingRetained)
	rest.HandleDiscard(r, api.DeleteRetained, previewDeleteRetained, deleteRetained)

	// Connections, channels and consumers.
	rest.HandleList(r, api.ListConnections, listConnections)
	rest.HandleList(r, api.ListVHostConnections, vhostConnections)
	rest.HandleList(r, api.ListUserConnections, userConnections)
	rest.Handle(r, api.CloseUserConnections, deleteUserConnections)
	rest.Handle(r, api.GetConnection, getConnection)
	rest.Handle(r, api.CloseConnection, deleteConnection)
	rest.HandleList(r, api.ListChannels, listChannels)
	rest.HandleList(r, api.ListVHostChannels, vhostChannels)
	rest.HandleList(r, api.ListConnectionChannels, channelsOfConnection)
	rest.Handle(r, api.GetChannel, getChannel)
	rest.HandleList(r, api.ListConsumers, listConsumers)

	// Diagnosing clients.
	rest.Handle(r, api.GetHistory, getHistory)
	rest.Handle(r, api.ListClientEvents, listClientEvents)
	rest.Handle(r, api.StartTrace, postTrace)
	rest.Handle(r, api.ReadTrace, getTrace)
	rest.Handle(r, api.StopTrace, deleteTrace)
}
