// Package cluster has the handlers of the HTTP API for the nodes and the cluster as a whole: health checks, the overview,
// problems, membership, balancing, backups and tiered storage.
package cluster

import (
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// AddOperations gives each operation of this package its handler.
func AddOperations(r *rest.Router[*request.Caller]) {
	// Health checks.
	rest.Handle(r, api.CheckLive, checkLive)
	rest.Handle(r, api.CheckReady, checkReady)
	rest.Handle(r, api.CheckHealth, checkReady)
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
	rest.Handle(r, api.PutClusterName, request.Unsupported[api.NoParameters]("cluster name changes"))
	rest.HandleList(r, api.ListNodes, listNodes)
	rest.Handle(r, api.GetNode, getNode)
	rest.Handle(r, api.GetNodeMemory, getNodeMemory)
	rest.HandleList(r, api.ListExtensions, request.EmptyList[api.NoParameters])
	rest.HandleList(r, api.ListFeatureFlags, listFeatureFlags)
	rest.Handle(r, api.GetLogLevel, getLogLevel)
	rest.Handle(r, api.PutLogLevel, putLogLevel)
	rest.Handle(r, api.ListDiagnosedNodes, listDiagnosedNodes)
	rest.Handle(r, api.Diagnose, postDiagnostics)
	request.HandleRaw(r, api.GetProfile, profile)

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
	request.HandleRaw(r, api.DownloadBackup, postBackupArchive)
	rest.Handle(r, api.GetBackupStatus, getBackupStatus)
	rest.Handle(r, api.ListBackups, listBackups)
	rest.Handle(r, api.VerifyBackup, verifyBackup)
	rest.Handle(r, api.ListLosses, listLosses)
	rest.Handle(r, api.AcceptLosses, acceptLoss)
	rest.Handle(r, api.GetTieredStorage, getTieredStorage)
	rest.Handle(r, api.RelocateObjects, relocateObjects)

	// History.
	rest.Handle(r, api.GetHistory, getHistory)
}
