package wua

import (
	"cmp"
	"fmt"

	"fleet/node/system/com"
)

// HRESULT is a COM result code. Its text has the code's name and a remedy.
type HRESULT com.HRESULT

const (
	// ErrBusy is returned while another program installs updates.
	ErrBusy HRESULT = 0x80240009

	errNeedsDownload HRESULT = 0x8024200D
)

func newCalls() *com.Calls {
	return &com.Calls{Explain: func(h com.HRESULT) error { return HRESULT(h) }}
}

// failed reports whether the severity bit is set, as the FAILED macro does.
func (h HRESULT) failed() bool { return h>>31 != 0 }

// Error returns the code's name, its number and a remedy.
func (h HRESULT) Error() string {
	known := results[h]
	return fmt.Sprintf("%s (0x%08X); %s", cmp.Or(known.name, "HRESULT"), uint32(h), cmp.Or(known.remedy, readLog))
}

// resultError describes an OperationResultCode that came without an HRESULT.
func resultError(code int32) error {
	names := map[int32]string{0: "orcNotStarted", 1: "orcInProgress", 3: "orcSucceededWithErrors", 4: "orcFailed", 5: "orcAborted"}
	return fmt.Errorf("%s (%d); %s", cmp.Or(names[code], "result"), code, readLog)
}

const (
	readLog      = "run Get-WindowsUpdateLog on the host for details"
	retry        = "try again later"
	checkNetwork = "check the update server's address, the network and the WinHTTP proxy"
	checkServer  = "check the WSUS server and its IIS application pool"
	checkAccess  = "allow this host on the update server and the proxy"
	checkPolicy  = "configure a WSUS server or allow Windows Update in Group Policy"
	repairAgent  = "repair the Windows Update Agent"
	replaceFile  = "download the catalogue or update again"
)

var results = map[HRESULT]struct{ name, remedy string }{
	0x80004001:       {"E_NOTIMPL", repairAgent},
	0x80020006:       {"DISP_E_UNKNOWNNAME", repairAgent},
	0x80040154:       {"REGDB_E_CLASSNOTREG", repairAgent},
	0x800401F3:       {"CO_E_CLASSSTRING", repairAgent},
	0x80070005:       {"E_ACCESSDENIED", "run the fleet agent as LocalSystem"},
	0x8007000D:       {"ERROR_INVALID_DATA", replaceFile},
	0x8007000E:       {"E_OUTOFMEMORY", "free some memory"},
	0x80070070:       {"ERROR_DISK_FULL", "free some space on the system drive"},
	0x80070422:       {"ERROR_SERVICE_DISABLED", "enable the service wuauserv"},
	0x80072EE2:       {"WININET_E_TIMEOUT", checkNetwork},
	0x80072EFD:       {"WININET_E_CANNOT_CONNECT", checkNetwork},
	0x80073712:       {"ERROR_SXS_COMPONENT_STORE_CORRUPT", "run DISM /Online /Cleanup-Image /RestoreHealth"},
	0x80096010:       {"TRUST_E_BAD_DIGEST", replaceFile},
	0x800B0100:       {"TRUST_E_NOSIGNATURE", replaceFile},
	0x800B0109:       {"CERT_E_UNTRUSTEDROOT", "update the host's root certificates"},
	ErrBusy:          {"WU_E_OPERATIONINPROGRESS", "wait for the other installation to finish"},
	0x8024000B:       {"WU_E_CALL_CANCELLED", retry},
	0x80240016:       {"WU_E_INSTALL_NOT_ALLOWED", "install again after the pending reboot or installation"},
	0x80240017:       {"WU_E_NOT_APPLICABLE", "scan again"},
	0x8024001E:       {"WU_E_SERVICE_STOP", retry},
	0x8024001F:       {"WU_E_NO_CONNECTION", checkNetwork},
	0x80240020:       {"WU_E_NO_INTERACTIVE_USER", "install it from the desktop, or reject it"},
	0x80240021:       {"WU_E_TIME_OUT", retry},
	0x80240022:       {"WU_E_ALL_UPDATES_FAILED", readLog},
	0x80240025:       {"WU_E_USER_ACCESS_DISABLED", checkPolicy},
	0x80240029:       {"WU_E_INVALID_PRODUCT_LICENSE", "activate or remove the unlicensed application"},
	0x8024002A:       {"WU_E_MISSING_HANDLER", repairAgent},
	0x8024002E:       {"WU_E_WU_DISABLED", checkPolicy},
	0x8024002F:       {"WU_E_CALL_CANCELLED_BY_POLICY", checkPolicy},
	0x80240031:       {"WU_E_INVALID_FILE", replaceFile},
	0x80240033:       {"WU_E_EULA_UNAVAILABLE", checkServer},
	0x80240034:       {"WU_E_DOWNLOAD_FAILED", checkNetwork},
	0x8024004A:       {"WU_E_SETUP_IN_PROGRESS", retry},
	errNeedsDownload: {"WU_E_UH_NEEDANOTHERDOWNLOAD", retry},
	0x80244010:       {"WU_E_PT_EXCEEDED_MAX_SERVER_TRIPS", "scan again, and decline obsolete updates in WSUS"},
	0x80244017:       {"WU_E_PT_HTTP_STATUS_DENIED", checkAccess},
	0x80244018:       {"WU_E_PT_HTTP_STATUS_FORBIDDEN", checkAccess},
	0x80244019:       {"WU_E_PT_HTTP_STATUS_NOT_FOUND", checkServer},
	0x8024401B:       {"WU_E_PT_HTTP_STATUS_PROXY_AUTH_REQ", checkAccess},
	0x8024401C:       {"WU_E_PT_HTTP_STATUS_REQUEST_TIMEOUT", checkServer},
	0x8024401F:       {"WU_E_PT_HTTP_STATUS_SERVER_ERROR", checkServer},
	0x80244022:       {"WU_E_PT_HTTP_STATUS_SERVICE_UNAVAIL", checkServer},
	0x8024402C:       {"WU_E_PT_WINHTTP_NAME_NOT_RESOLVED", checkNetwork},
}
