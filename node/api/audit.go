package api

var auditRoutes = []route{}
