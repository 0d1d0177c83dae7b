//! The table of methods, by what a node needs to answer them.
//!
//! A node serves only the methods listed here, so no method can be added without deciding how the
//! gateway routes it.

/// What the answer to a method depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MethodRouting {
    /// Nothing but blocks, if anything.
    Any,
    /// The state of one block.
    State {
        /// Index of the parameter that names the block.
        block: usize,
    },
    /// The state before a past block, which is executed again.
    Replay,
    /// The optional index of transactions by address, and perhaps old state.
    AddressIndex,
    /// Adds a transaction to the pool.
    Send,
    /// Adds a transaction to the pool, and waits for its receipt.
    SendAndWait,
    /// An account's pooled transactions if the block is `pending`; otherwise the state of that
    /// block.
    Nonce,
    /// The pooled transactions of the account `from`.
    Fill,
    /// The pooled transactions of the account in the first parameter.
    PoolOfAccount,
    /// The whole pool.
    Pool,
    /// A transaction by hash, which may be in one pool only.
    Transaction,
    /// A receipt by hash.
    Receipt,
    /// A client's filters.
    Filter(FilterCall),
    /// Starts a subscription of the connection.
    Subscribe,
    /// Ends a subscription of the connection.
    Unsubscribe,
    /// The keys of the development accounts.
    Signer,
    /// The checkpoint that the node serves to the follower in the second parameter.
    Sync,
}

/// A call about a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterCall {
    /// Installs a filter for logs.
    NewLogs,
    /// Installs a filter for blocks.
    NewBlocks,
    /// Installs a filter for pending transactions.
    NewTransactions,
    /// Returns what is new since the last poll.
    Changes,
    /// Returns all logs that match.
    AllLogs,
    /// Removes a filter.
    Uninstall,
}

/// Returns the routing of a method; `None` if there is no such method.
pub fn routing(method: &str) -> Option<MethodRouting> {
    Some(match method {
        "debug_accountRange" => MethodRouting::State { block: 0 },
        "eth_getBalance"
        | "eth_getCode"
        | "eth_getStorageValues"
        | "eth_call"
        | "eth_estimateGas"
        | "eth_createAccessList"
        | "eth_simulateV1"
        | "debug_traceCall"
        | "ots_hasCode" => MethodRouting::State { block: 1 },
        "eth_getStorageAt" | "eth_getProof" | "trace_call" => MethodRouting::State { block: 2 },
        "debug_storageRangeAt"
        | "debug_traceTransaction"
        | "debug_traceBlockByNumber"
        | "debug_traceBlockByHash"
        | "ots_getInternalOperations"
        | "ots_getTransactionError"
        | "ots_traceTransaction"
        | "trace_transaction"
        | "trace_block"
        | "trace_replayBlockTransactions"
        | "trace_replayTransaction"
        | "trace_filter" => MethodRouting::Replay,
        "axolotl_getTransactionsByAddress"
        | "ots_getContractCreator"
        | "ots_getTransactionBySenderAndNonce"
        | "ots_searchTransactionsAfter"
        | "ots_searchTransactionsBefore" => MethodRouting::AddressIndex,
        "eth_sendRawTransaction" => MethodRouting::Send,
        "eth_sendRawTransactionSync" => MethodRouting::SendAndWait,
        "eth_getTransactionCount" => MethodRouting::Nonce,
        "eth_fillTransaction" => MethodRouting::Fill,
        "txpool_contentFrom" => MethodRouting::PoolOfAccount,
        "axolotl_poolTransactions"
        | "txpool_besuPendingTransactions"
        | "txpool_status"
        | "txpool_content"
        | "txpool_inspect" => MethodRouting::Pool,
        "eth_getTransactionByHash"
        | "eth_getRawTransactionByHash"
        | "debug_getRawTransaction"
        | "txpool_dropped"
        | "txpool_waiting" => MethodRouting::Transaction,
        "eth_getTransactionReceipt" => MethodRouting::Receipt,
        "eth_newFilter" => MethodRouting::Filter(FilterCall::NewLogs),
        "eth_newBlockFilter" => MethodRouting::Filter(FilterCall::NewBlocks),
        "eth_newPendingTransactionFilter" => MethodRouting::Filter(FilterCall::NewTransactions),
        "eth_getFilterChanges" => MethodRouting::Filter(FilterCall::Changes),
        "eth_getFilterLogs" => MethodRouting::Filter(FilterCall::AllLogs),
        "eth_uninstallFilter" => MethodRouting::Filter(FilterCall::Uninstall),
        "axolotl_sync" => MethodRouting::Sync,
        "eth_subscribe" => MethodRouting::Subscribe,
        "eth_unsubscribe" => MethodRouting::Unsubscribe,
        "eth_accounts"
        | "eth_requestAccounts"
        | "eth_sendTransaction"
        | "eth_signTransaction"
        | "eth_sign"
        | "personal_sign"
        | "eth_signTypedData"
        | "eth_signTypedData_v4" => MethodRouting::Signer,
        "axolotl_approveChange"
        | "axolotl_getCommitCertificate"
        | "axolotl_getEpochRecords"
        | "axolotl_getMembership"
        | "axolotl_getReceiptProof"
        | "axolotl_status"
        | "debug_getBadBlocks"
        | "debug_getRawBlock"
        | "debug_getRawHeader"
        | "debug_getRawReceipts"
        | "erigon_getHeaderByNumber"
        | "eth_baseFee"
        | "eth_blobBaseFee"
        | "eth_blockNumber"
        | "eth_capabilities"
        | "eth_chainId"
        | "eth_coinbase"
        | "eth_config"
        | "eth_feeHistory"
        | "eth_gasPrice"
        | "eth_getBlockByHash"
        | "eth_getBlockByNumber"
        | "eth_getBlockReceipts"
        | "eth_getBlockTransactionCountByHash"
        | "eth_getBlockTransactionCountByNumber"
        | "eth_getHeaderByHash"
        | "eth_getHeaderByNumber"
        | "eth_getLogs"
        | "eth_getRawTransactionByBlockHashAndIndex"
        | "eth_getRawTransactionByBlockNumberAndIndex"
        | "eth_getTransactionByBlockHashAndIndex"
        | "eth_getTransactionByBlockNumberAndIndex"
        | "eth_getUncleByBlockHashAndIndex"
        | "eth_getUncleByBlockNumberAndIndex"
        | "eth_getUncleCountByBlockHash"
        | "eth_getUncleCountByBlockNumber"
        | "eth_hashrate"
        | "eth_maxPriorityFeePerGas"
        | "eth_mining"
        | "eth_syncing"
        | "net_listening"
        | "net_peerCount"
        | "net_version"
        | "ots_getApiLevel"
        | "ots_getBlockDetails"
        | "ots_getBlockDetailsByHash"
        | "ots_getBlockTransactions"
        | "rpc_modules"
        | "web3_clientVersion"
        | "web3_sha3" => MethodRouting::Any,
        _ => return None,
    })
}
