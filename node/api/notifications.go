package api

var notificationRoutes = []route{}
